//! Runs the seeded test of the directory `properties`, with more seeds than its share of a simulator's run.
use detcd_testkit::property::Property;

#[test]
fn pods() {
    let expected = &[
        "pods: clone became a cluster",
        "pods: died at a file step",
        "pods: discard followed",
        "pods: hook failed",
        "pods: order refused",
        "pods: restored a snapshot",
        "pods: restored a survivor",
        "pods: restored from the archive",
        "pods: restored replaced data",
        "pods: two clusters",
    ];
    Property { share: 4, expected, ..detcd_pods_properties::pods::PROPERTIES[0] }.test();
}
