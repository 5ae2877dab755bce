//! The types of PostgreSQL's messages, with the names of its manual ("Message Formats").
//!
//! Libraries decode a message once all of it has arrived. The gateway streams messages of up to 1 GiB, and so needs a type
//! that is known from the first byte.

/// Defines an enum whose values are single bytes on the wire.
macro_rules! codes {
    ($(#[$about:meta])* $name:ident { $($variant:ident = $code:literal,)* }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum $name {
            $($variant,)*
            Other(u8),
        }

        impl From<u8> for $name {
            fn from(code: u8) -> Self {
                match code {
                    $($code => Self::$variant,)*
                    _ => Self::Other(code),
                }
            }
        }

        impl From<$name> for u8 {
            fn from(value: $name) -> Self {
                match value {
                    $($name::$variant => $code,)*
                    $name::Other(code) => code,
                }
            }
        }
    };
}

codes! {
    /// A message to the server.
    Frontend {
        Bind = b'B',
        Close = b'C',
        CopyData = b'd',
        CopyDone = b'c',
        CopyFail = b'f',
        Describe = b'D',
        Execute = b'E',
        Flush = b'H',
        FunctionCall = b'F',
        Parse = b'P',
        Password = b'p',
        Query = b'Q',
        Sync = b'S',
        Terminate = b'X',
    }
}

codes! {
    /// A message to the client.
    Backend {
        Authentication = b'R',
        BindComplete = b'2',
        CloseComplete = b'3',
        CommandComplete = b'C',
        CopyBoth = b'W',
        CopyData = b'd',
        CopyDone = b'c',
        CopyIn = b'G',
        CopyOut = b'H',
        DataRow = b'D',
        EmptyQuery = b'I',
        Error = b'E',
        FunctionResult = b'V',
        KeyData = b'K',
        NoData = b'n',
        Notice = b'N',
        Notification = b'A',
        ParameterDescription = b't',
        ParameterStatus = b'S',
        ParseComplete = b'1',
        PortalSuspended = b's',
        ReadyForQuery = b'Z',
        RowDescription = b'T',
    }
}

codes! {
    /// What a Close is about.
    Object {
        Portal = b'P',
        Statement = b'S',
    }
}

codes! {
    /// A part of an error or a notice.
    Field {
        Constraint = b'n',
        Hint = b'H',
        Message = b'M',
        Severity = b'V',
        Sqlstate = b'C',
        Table = b't',
        TranslatedSeverity = b'S',
    }
}

codes! {
    /// The answer to a request for encryption.
    Encryption {
        Accepted = b'S',
        Declined = b'N',
    }
}

/// The state of a transaction: the body of a ReadyForQuery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Status {
    #[default]
    Idle,
    Open,
    Failed,
}

impl Status {
    pub(super) fn read(body: &[u8]) -> Self {
        [Self::Idle, Self::Open].into_iter().find(|status| status.body() == body).unwrap_or(Self::Failed)
    }

    pub(super) fn body(self) -> &'static [u8] {
        match self {
            Self::Idle => b"I",
            Self::Open => b"T",
            Self::Failed => b"E",
        }
    }
}
