//! The methods of the ports `Disk` and `File`, the classes of errors, and a counter for each pair.
use std::io::ErrorKind;

macro_rules! matrix {
    ([$($method:ident)*] $errors:tt) => {
        pub const METHODS: &[&str] = &[$(stringify!($method)),*];
        pub const ERRORS: &[ErrorKind] = &matrix!(@kinds $errors);
        /// Indexed like [`METHODS`], then like [`ERRORS`].
        pub const COUNTERS: &[[&str; ERRORS.len()]] = &[$(matrix!(@row $method $errors)),*];
    };
    (@kinds [$($error:ident)*]) => { [$(ErrorKind::$error),*] };
    (@row $method:ident [$($error:ident)*]) => {
        [$(concat!("disk-errors: ", stringify!($method), " fails with ", stringify!($error))),*]
    };
}

// `Other` stands for every error that the driver does not tell apart, such as EIO, EROFS and EMFILE.
matrix! {
    [open open_read_only open_for_update is_at list rename remove sync_dir usage len read_at append write_at truncate sync mmap mmap_for_random_reads]
    [Other StorageFull QuotaExceeded NotFound Unsupported]
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_testkit::source::{names_after, read, trait_methods};

    #[test]
    fn every_method_of_the_ports_is_injected() {
        let ports = read("driver/src/runtime");
        let mut methods = [trait_methods(&ports, "Disk"), trait_methods(&ports, "File")].concat();
        // This hint has no result that could be an error.
        methods.retain(|name| *name != "start_writeback");

        assert_eq!(methods, METHODS);
    }

    #[test]
    fn every_error_that_the_driver_tells_apart_is_injected() {
        let users = ["runtime", "storage", "peer", "member"]
            .map(|module| read(&format!("driver/src/{module}")))
            .concat();
        let named = names_after(&users, "ErrorKind::");
        assert!(named.contains(&"StorageFull"));
        for kind in named {
            assert!(
                ERRORS.iter().any(|error| format!("{error:?}") == kind),
                "ErrorKind::{kind} is never injected"
            );
        }
    }
}
