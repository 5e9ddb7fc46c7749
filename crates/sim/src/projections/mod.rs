//! Simulated server-side projections: JavaScript execution, validation and lifecycle.
//!
//! The behaviour follows the server's `JintProjectionStateHandler`, `ReaderStrategy` and `ProjectionManager`, and
//! recordings of 23.10.5. QuickJS accepts newer syntax than the server's engine, so the files in `projections/` use
//! only ES5.

mod catalog;
mod fault;
mod run;
mod script;

pub use self::catalog::{Catalog, CatalogError, Emission, Statistics};
pub use self::fault::{EMIT_REFUSED, Fault};
pub use self::run::{Emitted, Processed, Run, category_of};
pub use self::script::{Definition, Script};
