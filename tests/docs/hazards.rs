//! The manual's table of hazards is the record of their stable names.

use redquorum::Hazard;

#[test]
fn the_table_has_exactly_the_clients_hazards() {
    let rows =
        include_str!("../../docs/hazards.md").lines().filter_map(|line| line.strip_prefix("| `"));
    let documented: Vec<_> = rows.filter_map(|row| row.split('`').next()).collect();

    assert_eq!(documented, Vec::from_iter(Hazard::ALL.iter().map(|hazard| hazard.name())));
}
