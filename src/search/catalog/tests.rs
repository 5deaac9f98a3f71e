//! The catalog: names and aliases, limits, digest and byte form.

use nodesync_base::rng::Rng;
use nodesync_base::types::Version;

use super::*;
use crate::Cutoffs;

fn definition(name: &str, prefix: &str) -> Definition {
    let words = [name, "PREFIX", "1", prefix, "SCHEMA", "f", "TAG"].map(str::as_bytes);
    Definition::parse(&words).unwrap()
}

fn catalog_of(names: &[&str]) -> Catalog {
    let mut catalog = Catalog::default();
    names.iter().for_each(|name| catalog.create(definition(name, "p")).unwrap());
    catalog
}

fn found(catalog: &Catalog, name: &str) -> Option<Vec<u8>> {
    catalog.get(name.as_bytes()).map(|definition| definition.name.to_vec())
}

#[test]
fn a_record_of_fit_travels_stays_true_and_ends_with_its_index() {
    let (name, group) = (Bytes::from("i"), nodesync_base::types::GroupId(2));
    let mut plain = Catalog::default();
    plain.create(crate::testing::parsed("i SCHEMA t TAG").unwrap()).unwrap();
    let mut catalog = plain.clone();
    for (fits, recorded) in [(false, false), (true, true), (false, true)] {
        catalog.note_fit(&name, group, fits).unwrap();
        assert_eq!(catalog.has_fitted(&name, group), Some(recorded));
        assert_eq!(Catalog::take(&mut Reader::new(&catalog.to_bytes())).unwrap(), catalog);
    }
    assert_eq!(catalog.downgraded(Level::RELEASED), Some(plain));
    assert_eq!(catalog.downgraded(Level::INDEX_FITS), None);
    let mut altered = catalog.clone();
    altered.alter(&name, &[b"SCHEMA", b"ADD", b"n", b"NUMERIC"]).unwrap();
    assert_eq!(altered.has_fitted(&name, group), None);
    catalog.drop_index(&name).unwrap();
    assert_eq!(catalog, Catalog::default());
}

#[test]
fn an_index_hides_an_alias_of_its_name_and_takes_its_own_aliases_along() {
    let mut catalog = catalog_of(&["a", "b"]);
    catalog.add_alias(b"b", b"a").unwrap();
    catalog.add_alias(b"c", b"b").unwrap();
    assert_eq!(found(&catalog, "b").unwrap(), b"b");
    assert_eq!(catalog.delete_alias(b"b").unwrap_err().0, "Alias does not belong to provided spec");

    catalog.drop_index(b"c").unwrap();
    assert_eq!(found(&catalog, "b").unwrap(), b"a");
    assert_eq!(found(&catalog, "c"), None);
    catalog.drop_index(b"b").unwrap();
    assert_eq!(catalog, Catalog::default(), "bytes and digest are 0 again");
}

#[test]
fn the_prefixes_of_all_indexes_are_limited() {
    let (mut catalog, prefixes) = (Catalog::default(), vec![Bytes::from("p"); 1_024]);
    for name in ["a", "b", "c", "d"] {
        catalog.create(Definition { prefixes: prefixes.clone(), ..definition(name, "p") }).unwrap();
    }
    let refusal = catalog.create(definition("e", "p")).unwrap_err();
    assert!(refusal.0.ends_with("4096 prefixes of indexes"), "{refusal}");
}

#[test]
fn each_limit_refuses_and_changes_nothing() {
    let mut catalog = Catalog::default();
    for number in 0..Catalog::INDEXES_MAX {
        catalog.create(definition(&number.to_string(), "p")).unwrap();
    }
    for number in 0..Catalog::ALIASES_MAX {
        catalog.add_alias(format!("a{number}").as_bytes(), b"0").unwrap();
    }
    let full = catalog.clone();
    assert!(catalog.create(definition("more", "p")).unwrap_err().0.ends_with("1000 indexes"));
    assert!(catalog.update_alias(b"more", b"0").unwrap_err().0.ends_with("1000 aliases"));
    assert!(catalog.add_alias(&[b'x'; 1025], b"0").unwrap_err().0.ends_with("1024 bytes"));
    assert_eq!(catalog, full);
    catalog.update_alias(b"a0", b"1").unwrap();

    let (mut catalog, prefix) = (Catalog::default(), "p".repeat(2_000));
    let large = |number: usize| {
        let name = number.to_string();
        let words = [&[&name, "PREFIX", "4"][..], &[&*prefix; 4], &["SCHEMA", "f", "TAG"]].concat();
        Definition::parse(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>()).unwrap()
    };
    let refusal = (0..).find_map(|number| catalog.create(large(number)).err());
    assert_eq!(refusal, Some(Catalog::too_large()));
    assert!((Catalog::BYTES_MAX - 9_000..=Catalog::BYTES_MAX).contains(&catalog.memory()));
}

#[test]
fn digest_and_byte_form_depend_on_the_contents_alone() {
    let (mut rng, mut catalog) = (Rng::new(1), Catalog::default());
    let mut seen = BTreeMap::new();
    for _ in 0..2_000 {
        let [one, other] = [(); 2].map(|()| ["a", "b", "c"][rng.below(3) as usize]);
        let before = catalog.clone();
        let changed = match rng.below(6) {
            0 => catalog.create(definition(one, other)),
            1 => {
                catalog.alter(one.as_bytes(), &["SCHEMA", "ADD", other, "TEXT"].map(str::as_bytes))
            }
            2 => catalog.drop_index(one.as_bytes()),
            3 => catalog.add_alias(one.as_bytes(), other.as_bytes()),
            4 => catalog.update_alias(one.as_bytes(), other.as_bytes()),
            _ => catalog.delete_alias(one.as_bytes()),
        };
        assert!(changed.is_ok() || catalog == before);
        let encoded = catalog.to_bytes();
        assert_eq!(Catalog::from_bytes(&encoded).as_ref(), Ok(&catalog));
        assert_eq!(*seen.entry(catalog.digest()).or_insert(encoded.clone()), encoded);
    }
    assert!(seen.len() > 100, "{}", seen.len());
}

#[test]
fn a_byte_form_that_no_catalog_has_is_refused() {
    let encoded = |names: &[&str], aliases: &[(&'static str, &'static str)]| {
        let definitions: Vec<_> = names.iter().map(|name| definition(name, "p")).collect();
        let aliases = aliases.iter().map(|(alias, index)| ((*alias).into(), (*index).into()));
        (definitions, aliases.collect::<Vec<(Bytes, Bytes)>>()).to_bytes()
    };
    assert!(Catalog::from_bytes(&encoded(&["a", "b"], &[("c", "a")])).is_ok());
    assert!(Catalog::from_bytes(&encoded(&["b", "a"], &[])).is_err());
    assert!(Catalog::from_bytes(&encoded(&["a", "a"], &[])).is_err());
    assert!(Catalog::from_bytes(&encoded(&["a"], &[("c", "b")])).is_err());
}

#[test]
fn a_copy_shares_only_the_unchanged_definitions() {
    let former = catalog_of(&["a", "b"]);
    let mut copy = catalog_of(&["a"]);
    copy.create(definition("b", "other")).unwrap();
    let former = Arc::new(former);
    let copy = Arc::new(copy).share_with(&former);
    let is_shared = |name: &[u8]| Arc::ptr_eq(copy.get(name).unwrap(), former.get(name).unwrap());
    assert!(is_shared(b"a") && !is_shared(b"b"));
}

fn with_temporary_index() -> Catalog {
    let (mut catalog, idle_time) = (Catalog::default(), Some(Default::default()));
    catalog.create(Definition { idle_time, ..definition("a", "p") }).unwrap();
    catalog
}

#[test]
fn the_drop_of_a_temporary_index_needs_no_free_bytes() {
    let former = with_temporary_index();
    let mut catalog = former.clone();
    catalog.drop_index(b"a").unwrap();
    catalog.hide_dropped(&former, Version(u64::MAX), &Cutoffs::default()).unwrap();
    assert_eq!(catalog.memory(), former.memory());
}

#[test]
fn another_group_can_read_the_part_with_a_temporary_index() {
    let part = with_temporary_index().part_named(&["a".into()]);
    assert_eq!(Catalog::from_bytes(&part.to_bytes()).unwrap(), part);
}

#[test]
fn a_key_finds_exactly_the_indexes_that_cover_it() {
    let (mut rng, mut catalog) = (Rng::new(4), Catalog::default());
    let word = |rng: &mut Rng, len_max: u64| -> Vec<u8> {
        (0..rng.below(len_max + 1)).map(|_| b'a' + rng.below(3) as u8).collect()
    };
    for _ in 0..1_000 {
        let name = rng.below(12).to_string();
        if catalog.drop_index(name.as_bytes()).is_err() {
            let prefixes = (0..=rng.below(3)).map(|_| word(&mut rng, 4).into()).collect();
            catalog.create(Definition { prefixes, ..definition(&name, "p") }).unwrap();
        }
        let key = word(&mut rng, 5);
        let mut found = Vec::from_iter(catalog.covering(&key));
        found.sort_by(|one, other| one.name.cmp(&other.name));
        assert_eq!(found, Vec::from_iter(catalog.definitions().filter(|it| it.covers(&key))));
        assert!(found.len() <= catalog.overlap_max());
    }
}
