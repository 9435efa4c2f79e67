//! Tests of the accounting and of the fair queue.
