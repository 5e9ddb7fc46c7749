//! Loads a projection's source into a JavaScript engine and calls its handlers.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use rquickjs::function::IntoArgs;
use rquickjs::{CatchResultExt, CaughtError, Context, Ctx, FromJs, Function, Object, Runtime};
use serde::Deserialize;

use super::fault::Fault;

/// The JavaScript API that the server provides to projections.
const RUNTIME: &str = include_str!("runtime.js");
/// The execution limit, in interrupt checks. The engine makes one check about every 10,000 steps. The server allows
/// 250 ms per event; counting steps instead makes the limit independent of machine load.
const STEPS_MAX: u32 = 2_000;
/// The memory limit of one projection's engine, in bytes.
const MEMORY_MAX: usize = 64 * 1024 * 1024;

/// The sources and options that a projection declares.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Definition {
    /// `fromAll`.
    pub all: bool,
    /// `fromCategory` of one category.
    pub category: Option<String>,
    /// `fromStream`, `fromStreams`, and `fromCategory` of several.
    pub streams: Vec<String>,
    /// `foreachStream`.
    pub by_stream: bool,
    /// `partitionBy`.
    pub custom: bool,
    /// Whether every type is handled.
    pub every_event: bool,
    /// Types that have handlers.
    pub types: Vec<String>,
    /// `reorderEvents`.
    pub reorder: bool,
    /// `processingLag`, milliseconds.
    pub lag: i64,
    /// `$includeLinks`.
    pub links: bool,
    /// The stream that results are written to.
    pub result_stream: Option<String>,
    /// The name pattern of the result stream of each partition.
    pub partition_result_pattern: Option<String>,
    /// Whether results are written.
    pub outputs: bool,
    /// Whether the projection handles deleted streams.
    pub deleted: bool,
    /// Whether the projection has a shared state.
    pub bi_state: bool,
    /// Whether the projection has any handlers.
    pub folds: bool,
}

/// A loaded projection source.
pub struct Script {
    context: Context,
    steps: Arc<AtomicU32>,
    definition: Definition,
}

impl fmt::Debug for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Script").field("definition", &self.definition).finish_non_exhaustive()
    }
}

impl Script {
    /// Evaluates and validates a projection's source.
    ///
    /// # Errors
    /// The engine rejects the source, or the server would reject its definition.
    pub fn load(text: &str) -> Result<Script, Fault> {
        let engine = |error: rquickjs::Error| Fault(format!("cannot initialize the JavaScript engine: {error}"));
        let runtime = Runtime::new().map_err(engine)?;
        runtime.set_memory_limit(MEMORY_MAX);
        let steps = Arc::new(AtomicU32::new(0));
        let counted = Arc::clone(&steps);
        runtime.set_interrupt_handler(Some(Box::new(move || counted.fetch_add(1, Ordering::Relaxed) >= STEPS_MAX)));

        let context = Context::full(&runtime).map_err(engine)?;
        context.with(|ctx| ctx.eval::<(), _>(RUNTIME).catch(&ctx).map_err(|e| to_fault(&e)))?;
        context.with(|ctx| ctx.eval::<(), _>(text).catch(&ctx).map_err(|e| to_fault(&e)))?;

        let mut script = Script { context, steps, definition: Definition::default() };
        let definition: String = script.call("loaded", ())?;
        script.definition = serde_json::from_str(&definition).map_err(|e| Fault(e.to_string()))?;
        if script.definition.bi_state {
            return Err(Fault("projections with a shared state are not simulated".to_owned()));
        }
        validate(&script.definition)?;
        Ok(script)
    }

    /// Returns the projection's sources and options.
    pub fn definition(&self) -> &Definition {
        &self.definition
    }

    /// The state of a partition before its first event, as JSON.
    pub(super) fn initial(&self) -> Result<Option<String>, Fault> {
        self.call("initial", ())
    }

    /// Returns the partition of an event. `None` means that the event is skipped.
    pub(super) fn partition(&self, event: &str) -> Result<Option<String>, Fault> {
        self.call("partition", (event,))
    }

    /// Runs the `$created` handler and returns the events that it emits.
    pub(super) fn created(&self, state: Option<&str>, event: &str) -> Result<String, Fault> {
        self.call("created", (state, event))
    }

    /// Runs the event handler and returns the new state and the emitted events, as JSON.
    pub(super) fn handle(&self, state: Option<&str>, event: &str) -> Result<String, Fault> {
        self.call("handle", (state, event))
    }

    /// Transforms a state into a result.
    pub(super) fn result(&self, state: Option<&str>) -> Result<Option<String>, Fault> {
        self.call("result", (state,))
    }

    fn call<A, R>(&self, what: &str, arguments: A) -> Result<R, Fault>
    where
        A: for<'js> IntoArgs<'js>,
        R: for<'js> FromJs<'js>,
    {
        self.steps.store(0, Ordering::Relaxed);
        self.context.with(|ctx: Ctx<'_>| {
            let called = (|| {
                let host: Object<'_> = ctx.globals().get("$host")?;
                let function: Function<'_> = host.get(what)?;
                function.call::<A, R>(arguments)
            })();
            called.catch(&ctx).map_err(|e| to_fault(&e))
        })
    }
}

/// Extracts the message of an exception, which is the only part that the server reports.
fn to_fault(error: &CaughtError<'_>) -> Fault {
    Fault(match error {
        CaughtError::Exception(exception) => match exception.message() {
            Some(message) if message == "interrupted" => "Projection script took too long to execute".to_owned(),
            Some(message) => message,
            None => error.to_string(),
        },
        CaughtError::Value(value) => {
            value.as_string().and_then(|s| s.to_string().ok()).unwrap_or_else(|| format!("{value:?}"))
        }
        CaughtError::Error(error) => error.to_string(),
    })
}

/// Rejects the definitions that the server's `ReaderStrategy.Create` rejects.
fn validate(d: &Definition) -> Result<(), Fault> {
    let sources = usize::from(d.all) + usize::from(d.category.is_some()) + usize::from(!d.streams.is_empty());
    let refusals = [
        (sources == 0, "None of streams and categories are specified"),
        (sources > 1, "Streams, categories and all streams cannot be combined"),
        (
            d.by_stream && !d.streams.is_empty(),
            "Partitioned (foreach) projections are not supported on stream based sources",
        ),
        (d.custom && d.by_stream, "Both custom and by-stream partitioning are set"),
        (d.every_event && !d.types.is_empty(), "Both AllEvents and specific event filters cannot be set"),
        (d.deleted && !d.by_stream, "Deleted stream notifications are only supported with foreachStream()"),
        (d.reorder && d.streams.len() < 2, "Event reordering is only available in fromStreams([]) projections"),
        (d.reorder && d.lag < 50, "Event reordering requires processing lag at least of 50ms"),
    ];
    match refusals.into_iter().find(|(applies, _)| *applies) {
        Some((_, reason)) => Err(Fault(reason.to_owned())),
        None => Ok(()),
    }
}
