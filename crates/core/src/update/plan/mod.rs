//! From a request and a survey to a plan, or to the reasons why not.
//!
//! [`CATALOGUE`] is every check there is, as data; the modules beside it look, by theme.

mod account;
mod assess;
mod catalogue;
mod check;
mod cluster;
mod digest;
mod instance;
mod mapping;
mod order;
mod outlook;
mod recovery;
mod remedy;
mod request;
pub(crate) mod resolved;
mod types;
mod waiver;

pub use assess::{Assessment, ForetoldStep, Planning, assess, check_again, plan};
pub(crate) use assess::{check_again_for, plan_for};
pub use catalogue::{CATALOGUE, find, reason};
pub use check::{Check, Theme, to_be_done};
pub(crate) use order::Standing;
pub use order::rank;
pub use outlook::foretold;
pub(crate) use outlook::seconds_per_node;
pub(crate) use recovery::allows_a_stop;
pub use request::{check_request, matches_pattern};
pub(crate) use resolved::ResolvedSpec;
pub use waiver::{Waiver, answer as answer_waiver, refusal as waiver_refusal};

// As it was released.
#[doc(hidden)]
pub use self::ForetoldStep as Step;
