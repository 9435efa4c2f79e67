//! Reads etcd's backend file: a tree of pages in bbolt's format.
use super::{Auth, Lease, Model, Revision, Row};
use detcd_proto::{Message as _, authpb, etcdserverpb::AlarmMember, leasepb, mvccpb::KeyValue};
use std::collections::BTreeMap;

/// Sizes in bytes of the parts of a page.
const PAGE_HEADER: usize = 16;
const BUCKET_HEADER: usize = 16;
const ELEMENT: usize = 16;

/// Flags of a page.
const BRANCH: u16 = 1;
const LEAF: u16 = 2;

/// The rows of a bucket, ascending by key.
pub type Rows = Vec<(Vec<u8>, Vec<u8>)>;

/// The content of a backend file that a member wrote.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Backend {
    /// The index of the last applied entry.
    pub index: u64,
    pub compacted: Option<i64>,
    pub rows: Vec<(Revision, Row)>,
    pub leases: BTreeMap<i64, Lease>,
    pub auth: Auth,
    alarms: Vec<AlarmMember>,
}

impl Backend {
    /// Returns `None` if the file is not a whole backend file.
    pub fn read(file: &[u8]) -> Option<Backend> {
        let mut buckets = buckets(file)?;
        let mut rows = |name: &str| buckets.remove(name.as_bytes()).unwrap_or_default();
        let mut backend = Backend::default();
        for (key, value) in rows("key") {
            backend.rows.push((revision(&key)?, row(&key, &value)?));
        }
        for (id, value) in rows("lease") {
            let lease = leasepb::Lease::decode(&value[..]).ok()?;
            let is_own = lease.id == i64::from_be_bytes(id.try_into().ok()?);
            let stored = Lease { ttl: lease.ttl, remaining_ttl: lease.remaining_ttl };
            is_own.then(|| backend.leases.insert(lease.id, stored))?;
        }
        for (key, _) in rows("alarm") {
            backend.alarms.push(AlarmMember::decode(&key[..]).ok()?);
        }
        for (name, value) in rows("meta") {
            match &name[..] {
                b"consistent_index" => backend.index = u64::from_be_bytes(value.try_into().ok()?),
                b"scheduledCompactRev" | b"finishedCompactRev" => {
                    backend.compacted = backend.compacted.max(Some(revision(&value)?.0));
                }
                _ => {}
            }
        }
        backend.auth = auth(&rows("auth"), &rows("authUsers"), &rows("authRoles"))?;
        Some(backend)
    }

    /// The state of a member that starts with this file.
    pub fn into_model(self, ttl_min: i64) -> Model {
        let mut model = Model::new(ttl_min);
        for (revision, row) in self.rows {
            model.revision = revision.0;
            model.add(revision, row);
        }
        model.compacted = self.compacted.unwrap_or(model.compacted);
        model.revision = model.revision.max(model.compacted);
        model.leases = self.leases;
        model.leases.values_mut().for_each(|lease| lease.ttl = lease.ttl.max(ttl_min));
        model.alarms = self.alarms.iter().map(|alarm| (alarm.member_id, alarm.alarm)).collect();
        model.auth = self.auth;
        model
    }
}

fn auth(settings: &Rows, users: &Rows, roles: &Rows) -> Option<Auth> {
    let setting = |name: &[u8]| settings.iter().find(|(key, _)| key == name).map(|(_, value)| &value[..]);
    let revision =
        setting(b"authRevision").map_or(Some(1), |value| value.try_into().ok().map(u64::from_be_bytes))?;
    let users: Option<Vec<_>> = users.iter().map(|(_, user)| authpb::User::decode(&user[..]).ok()).collect();
    let roles: Option<Vec<_>> = roles.iter().map(|(_, role)| authpb::Role::decode(&role[..]).ok()).collect();
    Some(Auth::stored(matches!(setting(b"authEnabled"), Some([1])), revision, users?, roles?))
}

/// Two numbers with `_` between them, and `t` after them for a tombstone.
fn revision(key: &[u8]) -> Option<Revision> {
    let (main, rest) = key.split_first_chunk::<8>()?;
    let (sub, _) = rest.strip_prefix(b"_")?.split_first_chunk::<8>()?;
    Some((i64::from_be_bytes(*main), i64::from_be_bytes(*sub)))
}

fn row(key: &[u8], value: &[u8]) -> Option<Row> {
    Some(Row { pair: KeyValue::decode(value).ok()?, is_tombstone: key.ends_with(b"t") && key.len() == 18 })
}

/// All buckets by name.
pub fn buckets(file: &[u8]) -> Option<BTreeMap<Vec<u8>, Rows>> {
    // Both meta pages begin with a magic number, version, page size and flags. The newer transaction counts.
    let page_size = number::<4>(file, PAGE_HEADER + 8)? as usize;
    let metas = [0, page_size].map(|page| page + PAGE_HEADER);
    let newest = metas.into_iter().max_by_key(|&meta| number::<8>(file, meta + 48))?;
    let root = number::<8>(file, newest + 16)? as usize;

    let mut names = Rows::new();
    collect(file, page_size, root, &mut names)?;
    let read = |(name, bucket): (Vec<u8>, Vec<u8>)| {
        let mut rows = Rows::new();
        match number::<8>(&bucket, 0)? as usize {
            // A small bucket is a page inside its parent.
            0 => collect(bucket.get(BUCKET_HEADER..)?, 0, 0, &mut rows)?,
            root => collect(file, page_size, root, &mut rows)?,
        }
        Some((name, rows))
    };
    names.into_iter().map(read).collect()
}

/// Adds the rows of all leaves below a page.
fn collect(file: &[u8], page_size: usize, page: usize, rows: &mut Rows) -> Option<()> {
    let page = file.get(page.checked_mul(page_size)?..)?;
    let (flags, count) = (number::<2>(page, 8)? as u16, number::<2>(page, 10)? as usize);
    for at in (0..count).map(|element| PAGE_HEADER + element * ELEMENT) {
        if flags & BRANCH != 0 {
            collect(file, page_size, number::<8>(page, at + 8)? as usize, rows)?;
        } else if flags & LEAF != 0 {
            let [start, key, value] = [4, 8, 12].map(|field| number::<4>(page, at + field));
            let (start, key, value) = (at + start? as usize, key? as usize, value? as usize);
            let row = page.get(start..start + key + value)?;
            rows.push((row[..key].to_vec(), row[key..].to_vec()));
        } else {
            return None;
        }
    }
    Some(())
}

/// A little-endian number of `N` bytes.
fn number<const N: usize>(bytes: &[u8], at: usize) -> Option<u64> {
    let mut number = [0; 8];
    number[..N].copy_from_slice(bytes.get(at..at + N)?);
    Some(u64::from_le_bytes(number))
}
