//! The file that stores the installation name.

use vedette::base::model::installation::InstallationName;

const FILE: &str = include_str!("../../released/level-8/vedette.installation");

#[test]
fn installation_file_is_read_only_if_complete_and_of_a_known_version() {
    let name: InstallationName = "live/vedette".parse().unwrap();
    assert_eq!(name.encode(), FILE);
    assert_eq!(InstallationName::decode(FILE), Ok(name));
    for end in 0..FILE.len() {
        assert!(InstallationName::decode(&FILE[..end]).unwrap_err().contains("damaged"), "{end}");
    }
    assert!(InstallationName::decode(&FILE.replace('1', "2")).unwrap_err().contains("newer"));
}
