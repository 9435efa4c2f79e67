//! The kinds of fields in a member's files, in which a bit can flip.
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Field {
    /// The length in the word that precedes a WAL record.
    Length,
    /// The padding size in a record's length word.
    PaddingSize,
    /// The bits of the length word that identify the record's write.
    Stamp,
    /// The zeros after a record.
    Padding,
    RecordType,
    Checksum,
    /// The tags of a record's fields, and the length of its data.
    Framing,
    EntryTerm,
    EntryIndex,
    EntryData,
    HardState,
    Metadata,
    /// A checkpoint's mark in the WAL.
    Mark,
    /// A meta page of a checkpoint's image.
    MetaPage,
    PageHeader,
    /// The flags, position and sizes of a row in an image.
    Element,
    Key,
    Value,
    /// The bytes after the last row of a page.
    Unused,
    /// The checksums beside an image.
    Sums,
    /// etcd's `TERM-INDEX.snap` file. Only the sender of a snapshot reads it.
    SnapFile,
    /// A meta page of the file `db` that a restore wrote. The rest of that file has no checksums.
    Backend,
    /// A draft, or the copy of a broken file.
    Leftover,
}

/// The kind of file that contains a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    Log,
    Image,
    Other,
}

impl Field {
    pub fn file(self) -> FileKind {
        match self {
            Self::MetaPage | Self::PageHeader | Self::Element | Self::Key | Self::Value | Self::Unused => {
                FileKind::Image
            }
            Self::Sums | Self::SnapFile | Self::Backend | Self::Leftover => FileKind::Other,
            _ => FileKind::Log,
        }
    }

    /// Whether every flip in this field changes the WAL's decoded content. Padding is ignored, stamps matter only after
    /// a torn write, and protobuf has several encodings of one record.
    pub fn has_meaning(self) -> bool {
        self.file() == FileKind::Log && !matches!(self, Self::Stamp | Self::Padding | Self::Framing)
    }

    /// The name under which flips in this field are counted.
    pub fn counted(self) -> &'static str {
        match self {
            Self::Length => "flipped: the length of a record",
            Self::PaddingSize => "flipped: the size of a record's padding",
            Self::Stamp => "flipped: the stamp of a record",
            Self::Padding => "flipped: the padding of a record",
            Self::RecordType => "flipped: the type of a record",
            Self::Checksum => "flipped: the checksum of a record",
            Self::Framing => "flipped: the framing of a record",
            Self::EntryTerm => "flipped: the term of an entry",
            Self::EntryIndex => "flipped: the index of an entry",
            Self::EntryData => "flipped: the data of an entry",
            Self::HardState => "flipped: a hard state",
            Self::Metadata => "flipped: the metadata of a segment",
            Self::Mark => "flipped: the mark of a checkpoint",
            Self::MetaPage => "flipped: a meta page of an image",
            Self::PageHeader => "flipped: a page header of an image",
            Self::Element => "flipped: an element of an image",
            Self::Key => "flipped: a key of an image",
            Self::Value => "flipped: a value of an image",
            Self::Unused => "flipped: unused bytes of an image",
            Self::Sums => "flipped: the sums of an image",
            Self::SnapFile => "flipped: the small file of a checkpoint",
            Self::Backend => "flipped: a meta page of a restored file",
            Self::Leftover => "flipped: a draft or a broken file",
        }
    }

    pub fn name(self) -> &'static str {
        self.counted().trim_start_matches("flipped: ")
    }
}
