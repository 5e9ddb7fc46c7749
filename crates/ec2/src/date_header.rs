//! Reads AWS's time from every response, including errors.

use std::error::Error;

use aws_sdk_ec2::config::interceptors::BeforeDeserializationInterceptorContextRef;
use aws_sdk_ec2::config::{ConfigBag, Intercept, RuntimeComponents};

use crate::ports::ServerClock;

#[derive(Debug)]
pub(super) struct DateHeader(pub ServerClock);

impl Intercept for DateHeader {
    fn name(&self) -> &'static str {
        "DateHeader"
    }

    fn read_after_transmit(
        &self,
        context: &BeforeDeserializationInterceptorContextRef<'_>,
        _: &RuntimeComponents,
        _: &mut ConfigBag,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        self.0.observe(context.response().headers().get("date").map(str::as_bytes));
        Ok(())
    }
}
