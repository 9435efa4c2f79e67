//! Macros for the parts of etcd-client's interface that repeat: responses, options, and calls.

/// Defines responses, each with a header and the listed fields. The word before a field chooses its getter: `copied`
/// returns the value, `borrowed` returns a reference of the type after `as`, and `private` has no getter.
macro_rules! responses {
    ($(
        $(#[$attribute:meta])*
        $response:ident { $($(#[$doc:meta])* $getter:ident $field:ident: $of:ty $(as $view:ty)?),* $(,)? }
    )*) => {$(
        #[derive(Debug, Clone)]
        $(#[$attribute])*
        pub struct $response {
            header: Option<$crate::ResponseHeader>,
            $($field: $of,)*
        }

        impl $response {
            pub fn header(&self) -> Option<&$crate::ResponseHeader> {
                self.header.as_ref()
            }

            pub fn take_header(&mut self) -> Option<$crate::ResponseHeader> {
                self.header.take()
            }

            $(getter!($(#[$doc])* $getter $field: $of $(as $view)?);)*
        }
    )*};
}

/// The getter of one field of a response.
macro_rules! getter {
    ($(#[$doc:meta])* copied $field:ident: $of:ty) => {
        $(#[$doc])*
        pub const fn $field(&self) -> $of {
            self.$field
        }
    };
    ($(#[$doc:meta])* borrowed $field:ident: $of:ty as $view:ty) => {
        $(#[$doc])*
        pub fn $field(&self) -> $view {
            self.$field.as_ref()
        }
    };
    (private $field:ident: $of:ty) => {};
}

/// Defines builder methods that assign one field.
macro_rules! setters {
    ($($(#[$doc:meta])* $name:ident($($argument:ident: $of:ty)?): $($field:tt).+ = $value:expr;)*) => {$(
        $(#[$doc])*
        pub const fn $name(mut self $(, $argument: $of)?) -> Self {
            self.$($field).+ = $value;
            self
        }
    )*};
}

/// Defines the two methods that return the result of the method `$bytes` as text.
macro_rules! text_getters {
    ($bytes:ident => $checked:ident, $unchecked:ident; $noun:literal) => {
        pub fn $checked(&self) -> $crate::error::Result<&str> {
            Ok(std::str::from_utf8(self.$bytes())?)
        }

        /// # Safety
        #[doc = concat!("As in etcd-client, the ", $noun, " must be UTF-8. This is checked here.")]
        #[allow(unsafe_code, reason = "the signature of etcd-client")]
        pub unsafe fn $unchecked(&self) -> &str {
            std::str::from_utf8(self.$bytes()).expect(concat!(
                "the caller promises that the ",
                $noun,
                " is UTF-8"
            ))
        }
    };
}

/// Defines methods of [`Client`](crate::Client) that pass their arguments to the client of one service. The method there
/// has the same name, or the one after `as`.
macro_rules! forwarded {
    ($service:ident: $($name:ident $(as $method:ident)? ($($argument:ident: $of:ty),*) -> $response:ty;)*) => {$(
        // An `async fn` cannot know its caller.
        #[track_caller]
        pub fn $name(&mut self, $($argument: $of),*) -> impl Future<Output = $crate::error::Result<$response>> {
            let mut service = self.called_at(std::panic::Location::caller()).$service();
            async move { forwarded!(@call service, $($method)? $name; $($argument),*).await }
        }
    )*};
    (@call $client:expr, $method:ident $($name:ident)?; $($argument:ident),*) => {
        $client.$method($($argument),*)
    };
}

/// Gives the options of a request the methods that select its keys.
macro_rules! key_ranges {
    ($($options:ident),* $(,)?) => {$(
        impl $options {
            /// All keys from the key up to this one, which does not belong to them.
            pub fn with_range(mut self, end_key: impl Into<Vec<u8>>) -> Self {
                self.key_range.extent = $crate::types::Extent::Until(end_key.into());
                self
            }

            /// The key and all that follow it.
            pub fn with_from_key(mut self) -> Self {
                self.key_range.extent = $crate::types::Extent::FromKey;
                self
            }

            /// All keys that begin with the key.
            pub fn with_prefix(mut self) -> Self {
                self.key_range.extent = $crate::types::Extent::Prefix;
                self
            }

            pub fn with_all_keys(mut self) -> Self {
                self.key_range.extent = $crate::types::Extent::All;
                self
            }
        }
    )*};
}

/// Sends a request that the rules know as `$kind`, and returns the member's response.
macro_rules! recorded {
    ($client:ident.$call:ident($request:expr) as $kind:ident) => {{
        let request = $request;
        let asked = detcd_client_lints::messages::KnownRequest::$kind(request.clone());
        $client.channel.recorded(asked, move |node| async move { node.$call(request).await }).await?
    }};
}

/// Sends a request whose response has a header and nothing else.
macro_rules! acknowledged {
    ($client:ident.$call:ident($request:expr) as $kind:ident -> $response:ident) => {{
        let response = recorded!($client.$call($request) as $kind);
        Ok($response { header: response.header.map($crate::ResponseHeader::new) })
    }};
    ($client:ident.$call:ident($request:expr) -> $response:ident) => {{
        let request = $request;
        let response = $client.channel.call(move |node| async move { node.$call(request).await }).await?;
        Ok($response { header: response.header.map($crate::ResponseHeader::new) })
    }};
}
