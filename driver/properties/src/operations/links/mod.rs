//! The transport on a scripted `Wire`, against a peer that frames as etcd does and whose connections fail in every way.
mod frames;
mod policy;
mod rig;

use detcd_runtime_sim::Rng;
use detcd_testkit::property::{Checked, Context, Property};
use rig::Rig;

pub const PROPERTY: Property = Property {
    name: "peer-links",
    rule: "the transport frames as etcd does, keeps its limits and timeouts, and releases each connection once",
    share: 5,
    expected: &[],
    play,
};

type Script = fn(&mut Rig, &mut Rng) -> Checked;

fn play(context: &mut Context) -> Checked {
    let scripts: [(&str, Script); 6] = [
        ("sending", frames::send),
        ("receiving", frames::receive),
        ("posts", policy::posts),
        ("redials", policy::redials),
        ("timeouts", policy::timeouts),
        ("admission", policy::admission),
    ];
    for (name, script) in scripts.repeat(3) {
        let mut rig = Rig::new(&mut context.rng, context.bugs);
        script(&mut rig, &mut context.rng)
            .and_then(|()| rig.finish())
            .map_err(|why| format!("{name}: {why}"))?;
    }
    Ok(())
}
