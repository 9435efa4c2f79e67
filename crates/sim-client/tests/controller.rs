//! An example: controllers elect a leader, which keeps a register. One version trusts that it still leads, and a seed
//! finds the lost writes. The other asks with every write.
#![cfg(madsim)]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on ends")]

use detcd_sim_client::{
    Client, Cluster, Compare, CompareOp, Error, Fault, Faults, KeyValue, LeaderKey, Simulation, Txn, TxnOp,
    madsim::{task, time::sleep},
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

const REGISTER: &str = "register";

#[derive(Clone, Copy)]
enum Write {
    /// Elected once, a controller writes for as long as its calls succeed.
    Trusting,
    /// Each write succeeds only if the controller still leads, and if the register is as it was read.
    Guarded,
}

/// A process that campaigns again and again, and increments the register while it leads.
async fn controller(name: &'static str, endpoints: Vec<String>, write: Write, increments: Arc<AtomicU64>) {
    let mut client = Client::connect(endpoints, None).await.unwrap();
    loop {
        // Errors of etcd are normal here: the next term begins with a new lease.
        drop(lead(name, &mut client, write, &increments).await);
        sleep(Duration::from_millis(200)).await;
    }
}

/// One term of leadership.
async fn lead(name: &str, client: &mut Client, write: Write, increments: &AtomicU64) -> Result<(), Error> {
    let lease = client.lease_grant(3, None).await?.id();
    let renewing = task::spawn(renew(client.clone(), lease));
    let term = keep_register(name, client, lease, write, increments).await;
    renewing.abort();
    client.lease_revoke(lease).await?;
    term
}

async fn renew(mut client: Client, lease: i64) {
    loop {
        match client.lease_keep_alive(lease).await {
            Ok((mut keeper, mut answers)) => {
                while let Ok(Some(_)) = answers.message().await {
                    sleep(Duration::from_secs(1)).await;
                    if keeper.keep_alive().await.is_err() {
                        break;
                    }
                }
            }
            Err(Error::LeaseKeepAliveError(_)) => return,
            Err(_) => sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn keep_register(
    name: &str,
    client: &mut Client,
    lease: i64,
    write: Write,
    increments: &AtomicU64,
) -> Result<(), Error> {
    let leader = client.campaign("controller", name, lease).await?.take_leader().unwrap();
    loop {
        let read = client.get(REGISTER, None).await?;
        let register = read.kvs().first();
        // The work that the new value depends on.
        sleep(Duration::from_millis(20)).await;
        let next = (number(register) + 1).to_string();
        match write {
            Write::Trusting => drop(client.put(REGISTER, next, None).await?),
            Write::Guarded => {
                if !client.txn(guarded(&leader, register, next)).await?.succeeded() {
                    return Ok(());
                }
            }
        }
        increments.fetch_add(1, Ordering::Relaxed);
        sleep(Duration::from_millis(80)).await;
    }
}

fn guarded(leader: &LeaderKey, register: Option<&KeyValue>, next: String) -> Txn {
    let seen = register.map_or(0, KeyValue::mod_revision);
    let guards = [
        Compare::create_revision(leader.key(), CompareOp::Equal, leader.rev()),
        Compare::mod_revision(REGISTER, CompareOp::Equal, seen),
    ];
    Txn::new().when(guards).and_then([TxnOp::put(REGISTER, next, None)])
}

fn number(register: Option<&KeyValue>) -> u64 {
    register.map_or(0, |kv| kv.value_str().unwrap().parse().unwrap())
}

/// Lets three controllers work under faults. Every increment that succeeded must show in the register.
async fn test(cluster: Cluster, write: Write) {
    let increments = Arc::new(AtomicU64::new(0));
    for name in ["a", "b", "c"] {
        task::spawn(controller(name, cluster.endpoints(), write, increments.clone()));
    }
    sleep(Duration::from_secs(40)).await;
    cluster.heal().await;
    let counted = increments.load(Ordering::Relaxed);
    let mut client = Client::connect(cluster.endpoints(), None).await.unwrap();
    let read = client.get(REGISTER, None).await.unwrap();
    let shown = number(read.kvs().first());
    assert!(shown >= counted, "the register shows {shown} after {counted} increments");
}

fn faults() -> Faults {
    let kinds = [Fault::Crash, Fault::Pause, Fault::Partition, Fault::LostAnswers];
    Faults::only(kinds).every(Duration::from_secs(1))
}

#[test]
fn a_seed_finds_the_controller_that_trusts_its_election() {
    let run = |seed| {
        let simulation = Simulation::new(seed).members(3).faults(faults());
        simulation.try_run(|cluster| test(cluster, Write::Trusting))
    };
    let failure = (0..50).find_map(|seed| run(seed).err()).expect("one of 50 seeds finds the mistake");
    assert!(failure.reason().starts_with("the register shows"), "{failure}");
    println!("{failure}");
    let mistakes = failure.findings().iter().filter(|finding| finding.starts_with("MISTAKE"));
    assert!(mistakes.count() > 0, "{failure}");
    let again = run(failure.seed()).expect_err("the same seed fails again");
    assert_eq!(again.to_string(), failure.to_string());
}

#[test]
fn a_controller_that_guards_its_writes_loses_none() {
    for simulation in Simulation::seeds(0..50) {
        simulation.members(3).faults(faults()).run(|cluster| test(cluster, Write::Guarded));
    }
}

#[test]
fn a_controller_that_guards_its_writes_is_not_blamed_for_another_failure() {
    for simulation in Simulation::seeds(0..10) {
        let failure = simulation.faults(faults()).try_run(|cluster| async {
            test(cluster, Write::Guarded).await;
            panic!("something else");
        });
        assert_eq!(failure.unwrap_err().findings(), [""; 0]);
    }
}
