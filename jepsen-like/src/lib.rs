//! Histories of requests to an etcd, and checkers that decide whether a history is possible.
//!
//! The checkers know etcd's API and nothing about the server, so the same ones serve the simulator and real clusters.
//! They use no clock, threads or random numbers unless [`check::wgl::Options`] asks for a timeout or for threads: the
//! same history always has the same verdict.
//!
//! Record a history, then check it:
//!
//! ```
//! use detcd_jepsen_like::{
//!     check::{self, Verdict, ViolationKind, etcd::Options},
//!     history::{History, KeyValue, Outcome, PutResponse, RangeResponse, Request, Response},
//! };
//!
//! let mut history = History::new();
//! let put = history.call(1, 10, Request::put("a", "1"));
//! history.ret(put, 20, Outcome::Ok(Response::Put(PutResponse { revision: 2, prev_kv: None })));
//!
//! // The connection breaks: this write may take effect at any later time, or never.
//! let lost = history.call(1, 30, Request::put("a", "2"));
//! history.ret(lost, 40, Outcome::Unknown("connection lost".into()));
//!
//! // It did take effect: no other request can have created revision 3.
//! let kv = KeyValue {
//!     key: "a".into(), value: "2".into(), create_revision: 2, mod_revision: 3, version: 2, lease: 0,
//! };
//! let found = |revision, kv| Outcome::Ok(Response::Range(RangeResponse {
//!     revision, kvs: vec![kv], more: false, count: 1,
//! }));
//! let get = history.call(2, 50, Request::get("a"));
//! history.ret(get, 60, found(3, kv.clone()));
//!
//! let report = check::check_all(&history, &Options::default());
//! assert!(report.verdict.is_ok());
//! // The statistics tell how much was checked.
//! assert_eq!((report.stats.checked, report.stats.unknown_fate, report.stats.unknown_placed), (2, 1, 1));
//!
//! // A read that starts later must not return an older value.
//! let old = KeyValue { value: "1".into(), mod_revision: 2, version: 1, ..kv };
//! let get = history.call(3, 70, Request::get("a"));
//! history.ret(get, 80, found(2, old));
//! let Verdict::Illegal(violation) = check::etcd::check(&history, &Options::default()) else { panic!() };
//! assert_eq!(violation.kind, ViolationKind::RealTimeOrder);
//! assert_eq!(violation.ops, [3, 2]);
//! ```
//!
//! | module | contents |
//! |---|---|
//! | [`history`] | operations, requests and outcomes |
//! | [`formats`] | histories as files |
//! | [`check`] | the checkers: [`check::etcd`] by revisions, in nearly linear time; [`check::wgl`] for any model, by search; [`check::txn`] for transactions, by cycles of dependencies |
//! | [`model`] | sequential specifications for [`check::wgl`] |
//! | [`subject`] | the object that a Jepsen history is about, and its checker |
//! | [`report`] | verdicts as an HTML page |

pub mod check;
pub mod formats;
pub mod history;
pub mod model;
mod old_names;
pub mod report;
pub mod subject;
