//! The released API of the node lifecycle, whose decisions are in `update/lifecycle/`.

mod compat;

pub use super::lifecycle::{
    Verdict, Waiting, answer_command, cancelled_before_plan, is_put_off, left_to_do, next_start_after, serves_unheard,
    verdict_word,
};
#[doc(hidden)]
pub use super::lifecycle::{describe_change, expected_refusal};
pub use compat::{Next, change_in_words, held_by_checks, not_wanted, react, touches_a_node, types_to_start, waiting};
