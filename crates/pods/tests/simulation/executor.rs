//! A model of `src/server/pods`: a process polls, decides and acts, with a delay between these steps.
use crate::{
    raft::{Data, Group, Node},
    world::{Poll, World},
};
use detcd_pods::{Action, Controller, Running, Spec, State, Status};

const CANDIDATE_LIFETIME_MS: u64 = 20_000;

pub struct Process {
    pub controller: Controller,
    pub spec: Spec,
    pub node: Option<Node>,
    pub waits_for: Option<String>,
    /// The state while there is no `node`.
    state: State,
    offered_at: u64,
    step: Step,
    due: u64,
}

#[derive(Default)]
enum Step {
    #[default]
    Sleep,
    Poll(Poll),
    Act(Action),
    Boot,
}

impl World {
    pub fn process(&mut self, pod: u8) -> &mut Process {
        self.slot_mut(pod).process.as_mut().expect("the pod runs")
    }

    pub fn data(&mut self, pod: u8) -> &mut Data {
        self.slot_mut(pod).data.as_mut().expect("the pod has data")
    }

    pub fn generation(&self, pod: u8) -> u64 {
        self.slot(pod).data.as_ref().map_or(0, |data| self.groups[data.group].generation)
    }

    pub fn status(&self, pod: u8) -> Option<Status> {
        let process = self.slot(pod).process.as_ref()?;
        let running = self.member(pod).map(|(data, node)| Running {
            id: data.id,
            cluster: self.groups[data.group].cluster,
            leader: node.leader,
            revision: data.index,
            members: data.members.clone(),
        });
        Some(Status {
            state: running.map_or_else(|| process.state.clone(), State::Running),
            generation: self.generation(pod),
            wanted_generation: process.spec.generation,
            waits_for: process.waits_for.clone(),
        })
    }

    pub fn step_pod(&mut self, pod: u8) {
        let (now, slot) = (self.now, self.slot(pod));
        match &slot.process {
            None if slot.mounted.is_some() && now >= slot.down_until => return self.spawn(pod),
            Some(process) if now >= process.due => {}
            _ => return,
        }
        match std::mem::take(&mut self.process(pod).step) {
            Step::Sleep => {
                let process = self.process(pod);
                if matches!(process.state, State::Empty { .. })
                    && now > process.offered_at + CANDIDATE_LIFETIME_MS
                {
                    self.offer(pod);
                }
                self.process(pod).spec = self.slot(pod).mounted.clone().expect("the pod exists");
                let me = self.status(pod).expect("the pod runs");
                let Process { controller, spec, .. } = self.process(pod);
                let count = controller.pods_to_poll(spec, &me, now);
                self.process(pod).step = Step::Poll(self.begin_poll(count, Some((pod, me))));
            }
            Step::Poll(mut poll) => {
                if self.advance_poll(&mut poll, self.is_partitioned(pod), None) {
                    let due = self.within(self.delay_ms);
                    let process = self.process(pod);
                    process.step = Step::Act(process.controller.decide(&process.spec, &poll.pods, now));
                    process.due = due;
                } else {
                    self.process(pod).step = Step::Poll(poll);
                }
            }
            Step::Act(action) => self.act(pod, action),
            Step::Boot => (self.process(pod).node, self.disturbed_at) = (Some(Node::default()), now),
        }
    }

    fn spawn(&mut self, pod: u8) {
        self.disturbed_at = self.now;
        self.slot_mut(pod).process = Some(Process {
            controller: Controller::new(pod),
            spec: self.slot(pod).mounted.clone().expect("the pod exists"),
            node: None,
            waits_for: None,
            state: State::Seed,
            offered_at: 0,
            step: Step::Sleep,
            due: 0,
        });
        match &self.slot(pod).data {
            None => self.offer(pod),
            Some(data) if data.is_seed => {}
            Some(_) => self.boot(pod),
        }
    }

    fn offer(&mut self, pod: u8) {
        let has_retired_data = self.slot(pod).has_retired_data;
        self.process(pod).state = State::Empty { candidate: self.new_id(), has_retired_data };
        self.process(pod).offered_at = self.now;
    }

    fn boot(&mut self, pod: u8) {
        let span = self.pick(&[1_000, 1_000, 10_000]);
        let due = self.within(span);
        let process = self.process(pod);
        (process.state, process.step, process.due) = (State::Starting, Step::Boot, due);
    }

    pub fn retire(&mut self, pod: u8) {
        let data = self.slot_mut(pod).data.take().expect("only data is retired");
        self.slot_mut(pod).has_retired_data = true;
        let wanted = self.process(pod).spec.generation;
        self.check_retirement(&data, wanted);
        self.stop(pod, 1_000);
    }

    fn act(&mut self, pod: u8, action: Action) {
        let reason = if let Action::Wait(reason) = &action { Some(reason.clone()) } else { None };
        if action != Action::Idle && (reason.is_none() || reason != self.process(pod).waits_for) {
            self.log(format!("pod {pod}: {action:?}"));
        }
        self.process(pod).waits_for = reason;
        match (self.member(pod).is_some(), action) {
            (_, Action::Wait(_)) | (true, Action::Idle) => {}
            (_, Action::Retire(_)) => self.retire(pod),
            (false, Action::Found) => {
                self.check_founding();
                self.note_hidden_groups();
                let id = self.new_id();
                self.create_group(pod, id, Group { cluster: id, ..Group::default() });
                self.boot(pod);
            }
            (false, Action::Join { id, cluster, generation }) => {
                assert!(self.started_ids.insert(id), "a member ID is reused without its data");
                let has_added = |group: &Group| {
                    (group.cluster, group.generation) == (cluster, generation)
                        && (group.removed.contains(&id) || group.members.iter().any(|member| member.id == id))
                };
                let group = self.groups.iter().position(has_added).expect("a cluster has added the learner");
                self.slot_mut(pod).data = Some(Data { id, group, ..Data::default() });
                self.boot(pod);
            }
            (false, Action::Start) => {
                self.note_hidden_groups();
                self.boot(pod);
            }
            (true, Action::Survive) => {
                let (data, generation) = (self.data(pod).clone(), self.process(pod).spec.generation);
                self.check_restore(generation);
                let removed =
                    data.members.iter().map(|member| member.id).filter(|id| *id != data.id).collect();
                let (cluster, commit) = (self.groups[data.group].cluster, data.index);
                self.create_group(
                    pod,
                    data.id,
                    Group { cluster, generation, removed, commit, ..Group::default() },
                );
                self.stop(pod, 1_000);
            }
            (true, change) => {
                if !self.change_members(pod, &change) {
                    self.process(pod).waits_for = Some("cannot change the members yet".to_owned());
                }
            }
            (false, action) => panic!("{action:?} needs a running member"),
        }
    }
}
