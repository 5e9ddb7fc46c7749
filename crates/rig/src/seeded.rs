//! Seeds tokio's random choices, such as the branch that `select!` polls first, so that a test in virtual time always
//! runs the same way. That needs `--cfg tokio_unstable`, which `.cargo/config.toml` sets. The variable
//! `ESDB_ROLLOUT_TOKIO_SEED` selects another seed than 0.
//!
//! `#[tokio::test]` has no option for a seed, but its `crate` option accepts this module in place of `tokio`.

pub use tokio::pin;

pub mod runtime {
    pub struct Builder;

    impl Builder {
        pub fn new_current_thread() -> tokio::runtime::Builder {
            let Some(seed) = std::env::var_os("ESDB_ROLLOUT_TOKIO_SEED") else { return Self::with_seed(0) };
            Self::with_seed(seed.to_string_lossy().parse().expect("ESDB_ROLLOUT_TOKIO_SEED must be a whole number"))
        }

        #[cfg_attr(not(tokio_unstable), expect(unused, reason = "tokio accepts no seed"))]
        pub fn with_seed(seed: u64) -> tokio::runtime::Builder {
            let mut builder = tokio::runtime::Builder::new_current_thread();
            #[cfg(tokio_unstable)]
            builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes()));
            builder
        }
    }
}

#[cfg(all(test, tokio_unstable))]
mod tests {
    #[tokio::main(flavor = "current_thread", crate = "super")]
    async fn chosen_branches() -> Vec<u8> {
        let mut chosen = Vec::new();
        for _ in 0..64 {
            chosen.push(tokio::select! { () = async {} => 0, () = async {} => 1 });
        }
        chosen
    }

    #[test]
    fn select_makes_the_same_choices_in_every_run() {
        assert_eq!(chosen_branches(), chosen_branches());
    }
}
