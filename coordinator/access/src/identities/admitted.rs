//! Recognises a caller, on both addresses, and tells a long call when its caller is no longer let in.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::{Identities, Known};

/// How often a stream checks that its caller is still let in.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// Whose client certificate a connection has. The handshake has checked it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The names that count, or why there is none.
    pub names: Result<Vec<String>, String>,
    /// End of validity, in seconds since 1970.
    pub until: i64,
}

/// A caller who was recognised.
#[derive(Clone, Debug)]
pub struct Admitted {
    known: Known,
    identities: Arc<Identities>,
    /// Set if it was recognised by this certificate.
    holder: Option<Arc<Holder>>,
}

impl Identities {
    /// Recognises a caller by its token, or without one by its certificate.
    ///
    /// # Errors
    /// Why it is not known, for the caller.
    pub fn admit(
        self: &Arc<Self>,
        token: Option<&str>,
        holder: Option<&Arc<Holder>>,
    ) -> Result<Admitted, String> {
        match (token, holder) {
            (Some(token), _) => Ok(self.admitted(self.by_token(token).ok_or("the token is not known")?)),
            (None, Some(holder)) => {
                Ok(Admitted { holder: Some(Arc::clone(holder)), ..self.admitted(self.by_holder(holder)?) })
            }
            (None, None) => Err("a client certificate or a token is needed".to_owned()),
        }
    }

    /// Someone who was recognised by a token.
    pub(crate) fn admitted(self: &Arc<Self>, known: Known) -> Admitted {
        Admitted { known, identities: Arc::clone(self), holder: None }
    }

    /// The one identity that has a name of this certificate.
    fn by_holder(&self, holder: &Holder) -> Result<Known, String> {
        let names = holder.names.as_ref()?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        if holder.until < now.cast_signed() {
            return Err("the client certificate has expired".to_owned());
        }
        let mut found = names.iter().filter_map(|name| self.by_certificate(name));
        match (found.next(), found.next()) {
            (Some(known), None) => Ok(known),
            (Some(one), Some(other)) => Err(format!(
                "the client certificate has the names of more than one identity: {} and {}",
                one.identity.name, other.identity.name
            )),
            (None, _) => {
                Err(format!("no identity has the client certificate's name, {}", names.join(" or ")))
            }
        }
    }
}

impl Admitted {
    /// Who it is.
    pub fn known(&self) -> &Known {
        &self.known
    }

    /// The identities that it is one of.
    pub fn identities(&self) -> &Identities {
        &self.identities
    }

    /// Why it would not be let in now with the same rights; `None` if it would.
    pub fn lapsed(&self) -> Option<String> {
        if self.identities.still_knows(&self.known) {
            self.identities.by_holder(self.holder.as_ref()?).err()
        } else {
            Some(format!("the identity {} was removed or changed", self.known.identity.name))
        }
    }

    /// Waits until it has [`lapsed`](Self::lapsed). Every stream must end then.
    pub async fn ended(&self) -> String {
        loop {
            tokio::time::sleep(LOOK_AGAIN).await;
            if let Some(why) = self.lapsed() {
                return why;
            }
        }
    }
}
