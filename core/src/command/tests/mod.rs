mod check;
mod job;
mod replay;
mod txn;
