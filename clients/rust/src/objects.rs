//! Calls on one object.

use std::time::Duration;

use futures::future::BoxFuture;
use http::{HeaderName, HeaderValue, Method, header};
use tokio::time::{Instant, sleep};

use crate::{
    Call, Client, Error, ErrorDetail, Mode, Object, Target, Value,
    attempts::Resend,
    client::header_value,
    clock::{slack, unix_secs},
    near::Near,
    object::version,
    op::{
        self, AnyOperation, Condition, Delete, Increment, Operation, Patch, Put, Touch, ttl_secs,
    },
    router::Subject,
    transport::{Backoff, Failure, Request, Response, encode},
    wire,
};

const TTL: HeaderName = HeaderName::from_static("nomad-ttl");
const EXPIRES: HeaderName = HeaderName::from_static("nomad-expires");
const POSITION: HeaderName = HeaderName::from_static("nomad-position");
/// A node sends it with every successful write.
pub(crate) const DURABILITY: &str = "nomad-durability";

impl Client {
    /// Reads an object; `None` if it is absent.
    pub fn get(&self, id: impl Into<String>) -> Call<'static, Option<Object>> {
        let id = id.into();
        Call::new(self, |target| async move {
            target.client.fetch(&id, target.mode(false), target.deadline()).await
        })
    }

    /// Creates or replaces an object, and yields its new version.
    pub fn put(&self, id: impl Into<String>, value: impl Into<Value>) -> Operation<Put, Target> {
        op::put(id, value).with_target(Target::new(self))
    }

    /// Deletes an object, and yields whether it existed.
    pub fn delete(&self, id: impl Into<String>) -> Operation<Delete, Target> {
        op::delete(id).with_target(Target::new(self))
    }

    /// Adds to an integer, and yields the result. A missing object or field starts at 0.
    pub fn increment(&self, id: impl Into<String>, by: i64) -> Operation<Increment, Target> {
        op::increment(id, by).with_target(Target::new(self))
    }

    /// Applies a JSON merge patch (RFC 7396), and yields the new version.
    pub fn patch(
        &self,
        id: impl Into<String>,
        merge_patch: serde_json::Value,
    ) -> Operation<Patch, Target> {
        op::patch(id, merge_patch).with_target(Target::new(self))
    }

    /// Sets the expiry to `ttl` from now, or removes it if that is zero. Yields the new version.
    pub fn touch(&self, id: impl Into<String>, ttl: Duration) -> Operation<Touch, Target> {
        op::touch(id, ttl).with_target(Target::new(self))
    }

    /// Replaces a value with what `change` makes of the object, and yields the new version.
    ///
    /// If another write comes between, it starts again, until the deadline. It is always safe, and
    /// retains the expiry and the content type. An error of `change` ends it.
    pub fn update<'a, V: Into<Value>>(
        &self,
        id: impl Into<String>,
        mut change: impl FnMut(Option<&Object>) -> Result<V, Error> + Send + 'a,
    ) -> Call<'a, String> {
        let id = id.into();
        Call::new(self, |target| async move {
            let (deadline, mut backoff) = (target.deadline(), Backoff::default());
            let lost = format!("other writes of {id:?} came first until the deadline");
            loop {
                let old = target.client.fetch(&id, Mode::Safe, deadline).await?;
                let value = change(old.as_ref())?.into();
                if slack(deadline).is_some()
                    && let Some(version) = swap(&target, &id, old, value, deadline).await?
                {
                    return Ok(version);
                }
                let slack = slack(deadline);
                let slack = slack.ok_or_else(|| Error::Unavailable(ErrorDetail::new(&lost)))?;
                sleep(backoff.next_delay().min(slack)).await;
            }
        })
    }

    async fn fetch(
        &self,
        id: &str,
        mode: Mode,
        deadline: Instant,
    ) -> Result<Option<Object>, Error> {
        let request = mode.add_to(request(Method::GET, id, "")?).or_operation(op::get(id), mode);
        match self.read(request, deadline, |response| Object::read(id, response)).await {
            Err(Error::NotFound(_)) => Ok(None),
            result => result.map(Some),
        }
    }
}

/// Writes `value` if the object is still `old`. Returns `None` if it is not.
async fn swap(
    target: &Target,
    id: &str,
    old: Option<Object>,
    value: Value,
    deadline: Instant,
) -> Result<Option<String>, Error> {
    let expires_at = old.as_ref().and_then(|old| old.expires_at);
    let mut put = target.client.put(id, value);
    put = match old {
        None => put.must_not_exist(),
        Some(Object { version, content_type: None, .. }) => put.if_version(version),
        Some(Object { version, content_type: Some(kind), .. }) => {
            put.if_version(version).content_type(kind)
        }
    };
    let request = put.request()?.header(EXPIRES, expires_at.unwrap_or(0).into());
    match put.send(request, Mode::Safe, deadline, version).await {
        Err(Error::PreconditionFailed(_)) => Ok(None),
        // A node refuses an expiry that has passed since the read.
        Err(Error::Invalid(_)) if expires_at.is_some_and(|at| at <= unix_secs()) => Ok(None),
        result => result.map(Some),
    }
}

pub(crate) fn request(method: Method, id: &str, resource: &str) -> Result<Request, Error> {
    if matches!(id, "" | "." | "..") {
        return Err(Error::invalid(format!("the id {id:?} cannot be in a URL; choose another")));
    }
    let request = Request::new(method, format!("/nomad/v1/objects/{}{resource}", encode(id)));
    Ok(request.about(Some(Subject::Object(id.to_owned()))))
}

fn with_ttl(request: Request, ttl: Option<Duration>) -> Result<Request, Error> {
    match ttl {
        Some(ttl) => Ok(request.header(TTL, ttl_secs(ttl)?.into())),
        None => Ok(request),
    }
}

impl<V: Sync> Operation<V, Target> {
    pub(crate) async fn send<T>(
        &self,
        request: Request,
        mode: Mode,
        deadline: Instant,
        decode: fn(&Response) -> Result<T, Failure>,
    ) -> Result<T, Error> {
        self.condition.iter().try_for_each(Condition::check)?;
        let near = self.near.iter().flat_map(Near::parameters);
        let request = request.query([("if", self.filter.clone())].into_iter().chain(near));
        let any = HeaderValue::from_static("*");
        let request = match &self.condition {
            None => request,
            Some(Condition::Exists) => request.header(header::IF_MATCH, any),
            Some(Condition::Absent) => request.header(header::IF_NONE_MATCH, any),
            Some(Condition::Version(version)) => {
                request.header(header::IF_MATCH, header_value(format!("\"{version}\""))?)
            }
        };
        let resend = match (mode, &self.condition) {
            (Mode::Fast | Mode::Live, _) => Resend::Never,
            (Mode::Safe, Some(Condition::Version(_))) => Resend::UntilDeadline,
            (Mode::Safe, _) => Resend::WithinWindow,
        };
        let request = mode.add_to(with_ttl(request, self.ttl)?);
        self.target.client.execute(request, &self.id, resend, deadline, |it| decode(&it)).await
    }

    /// Like [`Self::send`], for a call that may use the pipeline.
    pub(crate) async fn send_or_pipeline<T>(
        &self,
        request: Request,
        mode: Mode,
        decode: fn(&Response) -> Result<T, Failure>,
    ) -> Result<T, Error>
    where
        V: Clone,
        Operation<V>: Into<AnyOperation>,
    {
        let request = request.or_operation(self.clone().with_target(()), mode);
        self.send(request, mode, self.target.deadline(), decode).await
    }

    fn write_mode(&self) -> Mode {
        self.target.mode(self.is_conditional())
    }
}

impl Operation<Put, Target> {
    fn request(&self) -> Result<Request, Error> {
        let Put { value, position } = &self.verb;
        let request = request(Method::PUT, &self.id, "")?
            .header(header::CONTENT_TYPE, header_value(value.content_type.clone())?)
            .body(value.bytes.clone());
        match position {
            Some(at) => Ok(request.header(POSITION, header_value(at.checked()?.header())?)),
            None => Ok(request),
        }
    }

    async fn run(self) -> Result<String, Error> {
        self.send_or_pipeline(self.request()?, self.write_mode(), version).await
    }
}

impl Operation<Delete, Target> {
    async fn run(self) -> Result<bool, Error> {
        let request = request(Method::DELETE, &self.id, "")?;
        let decode = |response: &Response| response.require(DURABILITY).map(|_| true);
        match self.send_or_pipeline(request, self.write_mode(), decode).await {
            Err(Error::NotFound(_)) => Ok(false),
            result => result,
        }
    }
}

impl Operation<Increment, Target> {
    async fn run(self) -> Result<i64, Error> {
        let request = request(Method::POST, &self.id, "/increment")?.json(&self.verb);
        let decode = |response: &Response| Ok(response.json::<wire::Incremented>()?.number);
        self.send_or_pipeline(request, Mode::Safe, decode).await
    }
}

impl Operation<Patch, Target> {
    async fn run(self) -> Result<String, Error> {
        let request = request(Method::PATCH, &self.id, "")?.json(&self.verb.0);
        self.send_or_pipeline(request, Mode::Safe, version).await
    }
}

impl Operation<Touch, Target> {
    async fn run(mut self) -> Result<String, Error> {
        let mut request = request(Method::POST, &self.id, "/touch")?;
        if self.ttl.take_if(|ttl| ttl.is_zero()).is_some() {
            request = request.header(EXPIRES, 0.into());
        }
        self.send(request, Mode::Safe, self.target.deadline(), version).await
    }
}

macro_rules! run_when_awaited {
    ($($call:ty => $output:ty,)+) => {$(
        impl IntoFuture for $call {
            type Output = Result<$output, Error>;
            type IntoFuture = BoxFuture<'static, Self::Output>;

            fn into_future(self) -> Self::IntoFuture {
                Box::pin(self.run())
            }
        }
    )+};
}

run_when_awaited! {
    Operation<Put, Target> => String,
    Operation<Delete, Target> => bool,
    Operation<Increment, Target> => i64,
    Operation<Patch, Target> => String,
    Operation<Touch, Target> => String,
}
