//! Distinguished names.

use super::der;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attribute {
    pub id: &'static str,
    pub tag: u8,
    pub text: Vec<u8>,
}

/// A list of sets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Name(pub Vec<Vec<Attribute>>);

pub const COMMON_NAME: &str = "2.5.4.3";
pub const ORGANIZATION: &str = "2.5.4.10";

impl Attribute {
    pub fn new(id: &'static str, text: &str) -> Attribute {
        Attribute { id, tag: der::UTF8, text: text.into() }
    }
}

impl Name {
    pub fn new(common: &str) -> Name {
        let organization = Attribute::new(ORGANIZATION, "Example");
        Name(vec![vec![organization], vec![Attribute::new(COMMON_NAME, common)]])
    }

    pub fn to_der(&self) -> Vec<u8> {
        let attribute = |a: &Attribute| der::sequence([der::oid(a.id), der::element(a.tag, &a.text)]);
        let set = |set: &Vec<Attribute>| {
            der::element(der::SET, &set.iter().flat_map(attribute).collect::<Vec<u8>>())
        };
        der::sequence(self.0.iter().map(set))
    }
}
