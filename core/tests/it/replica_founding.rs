//! While the first WAL write of a new member stalls, requests time out and the member does not busy-loop.
use crate::one_member::member;
use detcd_core::{ClientError, ClusterId, Config, Effect, Effects, Input, Moment, Replica, Span, Ticket};
use detcd_proto::etcdserverpb::{InternalRaftRequest, PutRequest};

#[test]
fn requests_time_out_while_the_first_wal_write_stalls() {
    let me = member(1, "one");
    let config = Config::new(me.clone(), ClusterId(1), vec![me]);
    let timeout = config.request_timeout();
    let mut effects = Effects::default();
    let mut replica = Replica::boot(config, None, 1, Moment(1), &mut effects);
    let put = PutRequest { key: "k".into(), value: "v".into(), ..PutRequest::default() };
    let request = Box::new(InternalRaftRequest { put: Some(put), ..Default::default() });
    let requested_at = Moment(5);
    let inputs =
        [Input::Propose { ticket: Ticket(1), request }, Input::ReadPoint { ticket: Ticket(2) }].into_iter();
    let wake = replica.turn(requested_at, inputs, &mut effects);
    assert_eq!(wake, Some(requested_at + timeout));
    effects.drain().for_each(drop);

    let after_timeout = requested_at + timeout + Span::secs(1);
    let wake = replica.turn(after_timeout, [].into_iter(), &mut effects);
    assert!(wake.is_none_or(|wake| wake > after_timeout), "due again at once: {wake:?}");
    let mut errors: Vec<(Ticket, ClientError)> = effects
        .drain()
        .filter_map(|effect| match effect {
            Effect::Reply { ticket, outcome } => {
                Some((ticket, outcome.expect_err("nothing can be done yet")))
            }
            _ => None,
        })
        .collect();
    errors.sort_by_key(|(ticket, _)| ticket.0);
    assert_eq!(errors, [(Ticket(1), ClientError::DeadlineExceeded), (Ticket(2), ClientError::Timeout)]);
}
