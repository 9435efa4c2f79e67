//! Encodes profiles in pprof's format: gzipped protobuf that includes the function names.
use super::{Samples, Stack};
use flate2::{Compression, write::GzEncoder};
use prost::Message;
use std::{collections::BTreeMap, io::Write as _, ptr};

/// The sample types of a CPU or heap profile, each as a name and a unit.
pub struct ProfileKind {
    pub sample_types: &'static [(&'static str, &'static str)],
    /// The index in `sample_types` of the type that pprof shows by default.
    pub default_type_index: usize,
    /// The name and unit of the sampling period.
    pub period: (&'static str, &'static str),
    /// A regular expression for the functions that pprof omits, along with their callees.
    pub drop_frames: &'static str,
}

/// pprof's message `perftools.profiles.Profile`. Strings are indexes into `string_table`.
#[derive(Clone, PartialEq, Message)]
pub struct Profile {
    #[prost(message, repeated, tag = "1")]
    pub sample_types: Vec<ValueType>,
    #[prost(message, repeated, tag = "2")]
    pub samples: Vec<Sample>,
    #[prost(message, repeated, tag = "3")]
    pub mappings: Vec<Mapping>,
    #[prost(message, repeated, tag = "4")]
    pub locations: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    pub functions: Vec<Function>,
    #[prost(string, repeated, tag = "6")]
    pub string_table: Vec<String>,
    #[prost(int64, tag = "7")]
    pub drop_frames: i64,
    /// The profile's start time, in nanoseconds since the Unix epoch.
    #[prost(int64, tag = "9")]
    pub time_nanos: i64,
    #[prost(int64, tag = "10")]
    pub duration_nanos: i64,
    #[prost(message, optional, tag = "11")]
    pub period_type: Option<ValueType>,
    #[prost(int64, tag = "12")]
    pub period: i64,
    #[prost(int64, tag = "14")]
    pub default_sample_type: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ValueType {
    #[prost(int64, tag = "1")]
    pub name: i64,
    #[prost(int64, tag = "2")]
    pub unit: i64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Sample {
    /// The IDs of the stack's locations, innermost first.
    #[prost(uint64, repeated, tag = "1")]
    pub locations: Vec<u64>,
    #[prost(int64, repeated, tag = "2")]
    pub values: Vec<i64>,
}

/// The executable's memory mapping. The profile is already symbolized, so tools need not look up function names.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Mapping {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(uint64, tag = "3")]
    pub end: u64,
    #[prost(int64, tag = "5")]
    pub file: i64,
    #[prost(bool, tag = "7")]
    pub has_functions: bool,
    #[prost(bool, tag = "8")]
    pub has_files: bool,
    #[prost(bool, tag = "9")]
    pub has_line_numbers: bool,
    #[prost(bool, tag = "10")]
    pub has_inline_frames: bool,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Location {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(uint64, tag = "2")]
    pub mapping: u64,
    #[prost(uint64, tag = "3")]
    pub address: u64,
    /// The functions at this address, innermost inlined function first.
    #[prost(message, repeated, tag = "4")]
    pub lines: Vec<Line>,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Line {
    #[prost(uint64, tag = "1")]
    pub function: u64,
    #[prost(int64, tag = "2")]
    pub number: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Function {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(int64, tag = "2")]
    pub name: i64,
    #[prost(int64, tag = "3")]
    pub system_name: i64,
    #[prost(int64, tag = "4")]
    pub file: i64,
}

/// A symbolized stack frame.
pub struct Frame {
    pub name: String,
    /// The mangled symbol. If `name` equals it, pprof tools assume C++ and shorten the name.
    symbol: String,
    file: String,
    line: u32,
}

/// Frees the symbols that [`resolved_frames`] has cached. They can take more memory than the member's data.
pub fn clear_symbol_cache() {
    backtrace::clear_symbol_cache();
}

/// Resolves a return address to its frames, innermost first; inlining yields several. The first call loads the
/// executable's symbols, which can take a second.
pub fn resolved_frames(address: usize) -> Vec<Frame> {
    let mut resolved_frames = Vec::new();
    backtrace::resolve(ptr::without_provenance_mut(address), |symbol| {
        let Some(name) = symbol.name() else { return };
        let file = symbol.filename().map(|file| file.display().to_string()).unwrap_or_default();
        // The alternate format omits the hash at the end of a Rust symbol.
        resolved_frames.push(Frame {
            name: format!("{name:#}"),
            symbol: name.as_str().unwrap_or_default().to_string(),
            file,
            line: symbol.lineno().unwrap_or_default(),
        });
    });
    if resolved_frames.is_empty() {
        let name = format!("{address:#x}");
        resolved_frames.push(Frame { name, symbol: String::new(), file: String::new(), line: 0 });
    }
    resolved_frames
}

#[derive(Default)]
struct Encoder {
    string_indexes: BTreeMap<String, i64>,
    /// The IDs of functions, by name and file.
    functions: BTreeMap<(i64, i64), u64>,
    /// The IDs of locations, by address.
    locations: BTreeMap<usize, u64>,
    profile: Profile,
}

impl Encoder {
    fn intern_string(&mut self, text: &str) -> i64 {
        if let Some(at) = self.string_indexes.get(text) {
            return *at;
        }
        let next = i64::try_from(self.string_indexes.len()).unwrap_or(i64::MAX);
        self.string_indexes.insert(text.to_string(), next);
        self.profile.string_table.push(text.to_string());
        next
    }

    fn intern_value_type(&mut self, (name, unit): (&str, &str)) -> ValueType {
        ValueType { name: self.intern_string(name), unit: self.intern_string(unit) }
    }

    fn intern_location(&mut self, address: usize) -> u64 {
        // Location and function IDs start at 1, because pprof reads 0 as "none".
        let next = self.locations.len() as u64 + 1;
        let id = *self.locations.entry(address).or_insert(next);
        if id == next {
            let lines = resolved_frames(address).iter().map(|frame| self.encode_line(frame)).collect();
            self.profile.locations.push(Location { id, mapping: 1, address: address as u64, lines });
        }
        id
    }

    fn encode_line(&mut self, frame: &Frame) -> Line {
        let (name, file) = (self.intern_string(&frame.name), self.intern_string(&frame.file));
        let next = self.functions.len() as u64 + 1;
        let id = *self.functions.entry((name, file)).or_insert(next);
        if id == next {
            let system_name = self.intern_string(&frame.symbol);
            self.profile.functions.push(Function { id, name, system_name, file });
        }
        Line { function: id, number: frame.line.into() }
    }

    fn add_sample(&mut self, stack: &Stack, values: Vec<i64>) {
        let locations = stack.iter().map(|address| self.intern_location(*address)).collect();
        self.profile.samples.push(Sample { locations, values });
    }
}

/// Encodes a profile, blocking while it symbolizes all stacks. `period` is the sampling period. `end` and `duration`
/// are in nanoseconds.
pub fn encode(kind: &ProfileKind, samples: Samples, period: i64, (end, duration): (u64, u64)) -> Vec<u8> {
    let mut encoder = Encoder::default();
    // pprof's string table must start with the empty string.
    encoder.intern_string("");
    let program = std::env::current_exe().map(|path| path.display().to_string()).unwrap_or_default();
    let file = encoder.intern_string(&program);
    let sample_types: Vec<_> =
        kind.sample_types.iter().map(|value| encoder.intern_value_type(*value)).collect();
    let default_sample_type = sample_types.get(kind.default_type_index).map_or(0, |kind| kind.name);
    let (period_type, drop_frames) =
        (Some(encoder.intern_value_type(kind.period)), encoder.intern_string(kind.drop_frames));
    for (stack, values) in samples {
        encoder.add_sample(&stack, values);
    }
    clear_symbol_cache();
    let nanos = |nanos| i64::try_from(nanos).unwrap_or(i64::MAX);
    let profile = Profile {
        sample_types,
        mappings: vec![Mapping {
            id: 1,
            end: u64::MAX,
            file,
            has_functions: true,
            has_files: true,
            has_line_numbers: true,
            has_inline_frames: true,
        }],
        drop_frames,
        time_nanos: nanos(end.saturating_sub(duration)),
        duration_nanos: nanos(duration),
        period_type,
        period,
        default_sample_type,
        ..encoder.profile
    };
    let mut compressed = GzEncoder::new(Vec::new(), Compression::fast());
    let compressed = compressed.write_all(&profile.encode_to_vec()).and_then(|()| compressed.finish());
    compressed.expect("memory accepts every write")
}
