//! A copy of the first member runs beside the cluster, and writes another history to the same bucket.
use super::{
    AUDIT_MS, COPY_INTERVAL_MS, INTERVAL_MS, KEEP_MS, LATENCY_MS, Life, PATIENCE_MS, audited_settings,
    checks::Mark, troubles::Handover,
};
use detcd_archive::{
    Error,
    restore::{Notice, Request, Restored, Target, restore},
};
use detcd_core::{Span, View};
use detcd_driver::{ArchiveSettings, ArchiveTarget};
use detcd_proto::etcdserverpb::PutRequest;
use detcd_runtime_sim::{Rng, founder};
use detcd_testkit::{at_once, difference::is_equal, origin::restored_alone, property::Context};
use std::{collections::BTreeMap, sync::Arc};

/// Long enough for the copy's retention to expire all older objects, if it may.
const STEPS: u64 = 12;
const SHORT_KEEP_MS: u64 = 4 * AUDIT_MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Restored,
    FileLevel,
    BlockLevel,
}

struct Pair {
    life: Life,
    /// The copy looks like a restart of the original, until an audit finds the fork.
    may_fork: bool,
    /// The original's states by index, each with a time before its entry was written.
    states: BTreeMap<u64, (u64, View)>,
    /// The indexes that the original has reported as archived.
    reported: Vec<u64>,
}

pub fn play(context: &mut Context) -> Result<(), String> {
    let (members, bugs) = (*context.rng.pick(&[1, 1, 1, 1, 3]), context.bugs);
    context.in_world(members + 1, false, async move |stage, rng| {
        let kinds = [Kind::FileLevel, Kind::BlockLevel, Kind::FileLevel, Kind::BlockLevel, Kind::Restored];
        let kind = *rng.pick(if members == 1 { &kinds } else { &kinds[..2] });
        let settings = ArchiveSettings {
            keep: Some(Span::millis(*rng.pick(&[2 * KEEP_MS, 100 * KEEP_MS]))),
            copy_interval: Span::millis(*rng.pick(&[COPY_INTERVAL_MS, 1_000_000, 1_000_000])),
            ..audited_settings()
        };
        stage.handle.enter(|world| world.keep_down(members, true));
        let life = Life::start(stage, members, bugs, settings);
        *life.bucket.latency_ms.lock() = LATENCY_MS;
        let may_fork = kind == Kind::BlockLevel && members == 1;
        let mut pair = Pair { life, may_fork, states: BTreeMap::new(), reported: Vec::new() };
        pair.run(kind, rng).await.map_err(|why| format!("{why} ({kind:?} copy, {members} members)"))
    })
}

impl Pair {
    async fn run(&mut self, kind: Kind, rng: &mut Rng) -> Result<(), String> {
        let copy = self.life.members;
        self.archive_write().await?;
        self.archive_write().await?;
        self.make_copy(kind, rng)?;
        if rng.permille(250) {
            self.archive_write().await?;
        }
        self.life.stage.sleep_ms(rng.below(AUDIT_MS)).await;
        self.life.restart(copy).await?;
        let (begun_ms, is_busy, restart_at) = (self.life.now_ms(), rng.coin(), rng.below(2 * STEPS));
        for step in 0..STEPS {
            if step == 0 || rng.coin() {
                let put = || PutRequest { key: "copy".into(), ..Default::default() };
                self.life.stage.insist("a put", copy, |node| async move { node.put(put()).await }).await?;
            }
            self.life.stage.sleep_ms(rng.between(5, INTERVAL_MS)).await;
            if is_busy {
                self.write().await?;
            }
            self.life.stage.sleep_ms(INTERVAL_MS).await;
            self.note_reports();
            // Until its next audit, an original that restarts cannot be told from its block-level clone.
            let is_known = !self.may_fork || self.life.now_ms() > begun_ms + 3 * AUDIT_MS;
            if step == restart_at && is_known && rng.coin() {
                self.life.hand_over(*rng.pick(&[Handover::Crash, Handover::Transfer])).await?;
            } else if step == restart_at {
                self.life.restart(copy).await?;
            }
            if is_known && rng.permille(150) {
                self.check_choice(Target::Newest)?;
            }
        }
        self.check_choice(Target::Time(rng.between(begun_ms, self.life.now_ms())))?;
        self.archive_write().await?;
        self.check_choice(Target::Newest)?;
        self.check_chains()?;
        self.check_reported(rng)
    }

    fn make_copy(&self, kind: Kind, rng: &mut Rng) -> Result<(), String> {
        let (copy, state) = (self.life.members, self.life.restore(Target::Newest)?);
        let keep =
            if rng.permille(700) { Some(Span::millis(SHORT_KEEP_MS)) } else { self.life.settings.keep };
        self.life.stage.handle.enter(|world| {
            let files = match kind {
                Kind::Restored => {
                    restored_alone(state.view, &state.log_position, founder(0)).into_iter().collect()
                }
                Kind::FileLevel | Kind::BlockLevel => world.disk(0).files(),
            };
            world.replace_files(copy, files);
            world.keep_down(copy, false);
            for member in 0..copy {
                world.links.cut(member, copy);
                world.links.cut(copy, member);
            }
            let target_of = world.archive.take().ok_or("the members do not archive")?;
            world.archive = Some(Arc::new(move |slot| {
                let target = target_of(slot);
                let (settings, directory) =
                    (ArchiveSettings { keep, ..target.settings }, u32::from(kind != Kind::BlockLevel));
                if slot == copy { ArchiveTarget { settings, directory, ..target } } else { target }
            }));
            Ok(())
        })
    }

    async fn write(&mut self) -> Result<(), String> {
        let (leader, sent_ms) = (self.life.leader().await?, self.life.now_ms());
        self.life.write(leader).await?;
        let state = self.life.stage.node(leader).ok_or("the leader is down")?.latest();
        self.states.insert(state.log_position.index, (sent_ms, state.view.clone()));
        Ok(())
    }

    async fn archive_write(&mut self) -> Result<(), String> {
        self.write().await?;
        self.life.settle(PATIENCE_MS).await?;
        self.note_reports();
        Ok(())
    }

    fn note_reports(&mut self) {
        self.reported.extend(self.life.uploaders().map(|slot| self.life.status(slot).archived_index));
    }

    fn restore(&self, request: Request) -> Result<Restored, Error> {
        at_once(restore(&self.life.bucket.objects, request, &mut Vec::new()))
    }

    /// A restore that names no chain yields the original's keys, a warning or a question.
    fn check_choice(&self, target: Target) -> Result<(), String> {
        let state = match self.restore(Request { target, ..Request::default() }) {
            Ok(state) => state,
            Err(Error::SeveralChains(_) | Error::Forked { .. }) => return Ok(()),
            // The moment may have expired.
            Err(Error::Outside) if target != Target::Newest => return Ok(()),
            Err(error) => return Err(format!("a restore to {target:?} fails: {error}")),
        };
        let hash = |view: &View| view.keyspace.hash_kv(0).ok().map(|hash| hash.hash);
        let is_original = self.states.values().any(|(_, view)| hash(view) == hash(&state.view));
        let warns = state.notices.iter().any(|it| matches!(it, Notice::Doubt(_) | Notice::Succeeds { .. }));
        let is_expired = matches!(target, Target::Time(ms) if !self.is_kept(ms));
        ensure!(
            is_original || warns || is_expired,
            "a restore to {target:?} silently yields the copy's {:?}",
            state.point
        );
        Ok(())
    }

    fn is_kept(&self, ms: u64) -> bool {
        self.life.settings.keep.is_none_or(|keep| ms + keep.as_millis() > self.life.now_ms() + 1)
    }

    /// The original warns of the copy. It keeps its chain to itself, unless the copy may fork the chain once.
    fn check_chains(&self) -> Result<(), String> {
        let (all, copy) = (Mark::default(), self.life.members);
        ensure!(self.life.logged(&all, "clone") > 0, "no member warns of the second writer");
        let requests = self.life.bucket.requests.lock();
        let chains_of = |is_copy| {
            let uploads = requests.iter().filter(|it| it.is_upload() && (it.by.0 == copy) == is_copy);
            std::collections::BTreeSet::from_iter(uploads.filter_map(|it| it.chain()))
        };
        let (original, forks) = (chains_of(false), usize::from(self.may_fork));
        ensure!(
            original.intersection(&chains_of(true)).count() <= forks,
            "the copy writes to the original's chain"
        );
        ensure!(original.len() <= 1 + forks, "the original writes the chains {original:?}");
        Ok(())
    }

    /// Some chain and branch yields each reported state: the oldest within the retention period, and a sample.
    fn check_reported(&self, rng: &mut Rng) -> Result<(), String> {
        let chains = self.life.chains()?;
        let kept =
            self.states.iter().filter(|(index, (ms, _))| self.reported.contains(index) && self.is_kept(*ms));
        for (_, (&index, (_, view))) in kept.enumerate().filter(|(at, _)| *at == 0 || rng.permille(400)) {
            let (target, mut errors) = (Target::Entry(index), Vec::new());
            let mut choices =
                chains.iter().flat_map(|chain| [0, 1].map(|branch| (Some(chain.name.id), Some(branch))));
            let is_restored = choices.any(|(chain, branch)| {
                let state = self.restore(Request { target, chain, branch, ..Request::default() });
                state.map_err(|error| errors.push(error)).is_ok_and(|state| is_equal(&state.view, view))
            });
            ensure!(
                is_restored,
                "entry {index} was reported as archived, and cannot be restored: {errors:?}"
            );
        }
        Ok(())
    }
}
