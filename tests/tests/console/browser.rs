//! Headless Chromium, controlled through chromedriver.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use fantoccini::actions::{InputSource, KeyAction, KeyActions};
use fantoccini::elements::Element;
use fantoccini::wd::WebDriverCompatibleCommand;
use fantoccini::{Client, ClientBuilder, Locator};
use hyper_util::client::legacy::connect::HttpConnector;
use pactum_coordinator::own_token;
use pactum_test_kit::wait::until;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use url::{ParseError, Url};

/// The directory for screenshots. If it is not set, none are taken.
const SCREENSHOTS: &str = "PACTUM_TEST_SCREENSHOTS";

const COSTLY_FEATURES: [&str; 5] = [
    "BackForwardCache",
    "RenderDocument",
    "SpareRendererForSitePerProcess",
    "WebUIOmniboxPopup",
    "WebUIOmniboxAimPopup",
];

#[derive(Clone, Copy, Debug)]
pub(crate) struct Kind {
    pub(crate) javascript: bool,
    pub(crate) dark: bool,
    /// In CSS pixels.
    pub(crate) width: u32,
}

impl Kind {
    pub(crate) const DESK: Self = Self { javascript: true, dark: false, width: 1280 };
    pub(crate) const PHONE: Self = Self { width: 360, ..Self::DESK };
}

/// A browser with its driver and profile. Dropping it ends the processes and removes the profile.
pub(crate) struct Browser {
    pub(crate) client: Client,
    base: String,
    kind: Kind,
    _driver: Child,
    _profile: tempfile::TempDir,
}

impl fmt::Debug for Browser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Browser({}, {:?})", self.base, self.kind)
    }
}

/// A request to the driver that the standard does not have.
#[derive(Debug)]
struct Extension {
    path: &'static str,
    body: Value,
}

impl WebDriverCompatibleCommand for Extension {
    fn endpoint(&self, base: &Url, session: Option<&str>) -> Result<Url, ParseError> {
        base.join(&format!("session/{}/{}", session.unwrap_or_default(), self.path))
    }

    fn method_and_body(&self, _url: &Url) -> (http::Method, Option<String>) {
        (http::Method::POST, Some(self.body.to_string()))
    }
}

/// Starts a driver, and returns its port.
async fn start_driver(directory: &Path) -> (Child, u16) {
    // With port 0 the driver takes a port that is free for IPv6, and exits if the same one is in use for IPv4.
    let port = pactum_process::free_port();
    let mut driver = Command::new("chromedriver")
        .arg(format!("--port={port}"))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        // It makes the profile there. With one that is named, the browser would first load its costly start page.
        .env("TMPDIR", directory)
        .env("HOME", directory)
        .kill_on_drop(true)
        .spawn()
        .expect("chromedriver is installed (Debian: chromium-driver); tests/install does that");
    let mut lines = BufReader::new(driver.stdout.take().unwrap()).lines();
    let mut last = String::new();
    while !last.contains("started successfully") {
        last = lines.next_line().await.unwrap().unwrap_or_else(|| panic!("chromedriver has ended: {last}"));
    }
    // The driver would stop when the pipe is full.
    tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
    (driver, port)
}

impl Browser {
    pub(crate) async fn open() -> Self {
        Self::open_in(tempfile::tempdir().unwrap()).await
    }

    /// Opens a browser whose user has this home directory. It presents the client certificate that it finds there.
    pub(crate) async fn open_in(profile: tempfile::TempDir) -> Self {
        let (driver, port) = start_driver(profile.path()).await;

        let mut arguments = vec![
            "--headless=new".to_owned(),
            "--no-first-run".to_owned(),
            "--disable-gpu".to_owned(),
            // /dev/shm is small in containers.
            "--disable-dev-shm-usage".to_owned(),
            "--disable-background-networking".to_owned(),
            "--disable-component-update".to_owned(),
            "--window-size=1280,900".to_owned(),
            // These would start more processes, at the start or for each page.
            "--disable-extensions".to_owned(),
            format!("--disable-features={}", COSTLY_FEATURES.join(",")),
        ];
        if rustix::process::geteuid().is_root() {
            // Chromium refuses to run its sandbox as root.
            arguments.push("--no-sandbox".to_owned());
        }
        let options = json!({
            "args": arguments,
            "prefs": {"profile.content_settings.exceptions.auto_select_certificate": {"https://127.0.0.1:*,*": {"setting": {"filters": [{}]}}}},
        });
        let capabilities = json!({
            "browserName": "chrome",
            "goog:chromeOptions": options,
            "goog:loggingPrefs": {"browser": "ALL"},
        });
        let Value::Object(capabilities) = capabilities else { unreachable!("it is an object") };
        let client = ClientBuilder::new(HttpConnector::new())
            .capabilities(capabilities)
            .connect(&format!("http://127.0.0.1:{port}"))
            .await
            .unwrap();
        Self { client, base: String::new(), kind: Kind::DESK, _driver: driver, _profile: profile }
    }

    /// Becomes a browser of this kind, for pages at this address.
    pub(crate) async fn visit(&mut self, base: impl Into<String>, kind: Kind) {
        self.base = base.into();
        self.kind = kind;
        let size =
            json!({"width": kind.width, "height": 800, "deviceScaleFactor": 1, "mobile": kind.width < 600});
        self.tools("Emulation.setDeviceMetricsOverride", size).await;
        self.dark(kind.dark).await;
        self.tools("Emulation.setScriptExecutionDisabled", json!({"value": !kind.javascript})).await;
    }

    /// Like [`visit`](Self::visit), and logs in with the link that a coordinator without identities has for its own user.
    pub(crate) async fn enter(&mut self, base: impl Into<String>, kind: Kind) {
        self.visit(base, kind).await;
        let token = own_token::find("127.0.0.1", Url::parse(&self.base).unwrap().port().unwrap()).unwrap();
        self.client.goto(&own_token::login_link(&self.base, &token)).await.unwrap();
    }

    /// Closes the page, and forgets the cookies and problems of this visit.
    pub(crate) async fn leave(&self) {
        self.client.goto("about:blank").await.unwrap();
        self.tools("Network.clearBrowserCookies", json!({})).await;
        self.problems().await;
    }

    /// Sets the preferred colour scheme.
    pub(crate) async fn dark(&self, dark: bool) {
        let value = if dark { "dark" } else { "light" };
        let features = json!({"features": [{"name": "prefers-color-scheme", "value": value}]});
        self.tools("Emulation.setEmulatedMedia", features).await;
    }

    /// Sends a command of the browser's debugging protocol.
    async fn tools(&self, method: &'static str, parameters: Value) -> Value {
        let body = json!({"cmd": method, "params": parameters});
        self.client.issue_cmd(Extension { path: "goog/cdp/execute", body }).await.unwrap()
    }

    /// Goes to a page.
    pub(crate) async fn go(&self, path: &str) {
        self.client.goto(&format!("{}{path}", self.base)).await.unwrap();
    }

    /// The current path with its query.
    pub(crate) async fn path(&self) -> String {
        let url = self.client.current_url().await.unwrap();
        url.as_str().strip_prefix(&self.base).unwrap_or(url.as_str()).to_owned()
    }

    /// The text of the page's main part.
    pub(crate) async fn text(&self) -> String {
        self.text_of("main").await
    }

    /// The text of the first element with this selector.
    pub(crate) async fn text_of(&self, css: &str) -> String {
        // Retried, because the page may replace it before it is read.
        until(css, async || self.find(css).await.text().await).await
    }

    /// Waits until the page contains this text.
    pub(crate) async fn says(&self, text: &str) {
        until(text, async || {
            let page = self.text().await;
            if page.contains(text) { Ok(()) } else { Err((self.path().await, page)) }
        })
        .await;
    }

    /// Goes to the page at `path`, and waits until that page contains `text`.
    pub(crate) async fn page_says(&self, path: &str, text: &str) {
        self.go(path).await;
        self.says(text).await;
    }

    /// Waits for an element with this selector.
    pub(crate) async fn find(&self, css: &str) -> Element {
        until(css, async || self.client.find(Locator::Css(css)).await).await
    }

    /// How many elements match.
    pub(crate) async fn count(&self, css: &str) -> usize {
        self.client.find_all(Locator::Css(css)).await.unwrap().len()
    }

    /// Clicks the first element with this selector. Retries, because the page may replace it meanwhile.
    pub(crate) async fn click_on(&self, css: &str) {
        until(css, async || self.find(css).await.click().await).await;
    }

    /// Clicks the link or button with this text.
    pub(crate) async fn click(&self, text: &str) {
        let path = format!("//a[normalize-space()='{text}'] | //button[normalize-space()='{text}']");
        until(text, async || self.client.find(Locator::XPath(&path)).await?.click().await).await;
    }

    /// Clicks the link or button with this `label`, and waits until the page contains `text`.
    pub(crate) async fn click_shows(&self, label: &str, text: &str) {
        self.click(label).await;
        self.says(text).await;
    }

    /// Types into a field.
    pub(crate) async fn fill(&self, css: &str, text: &str) {
        until(css, async || {
            let field = self.client.find(Locator::Css(css)).await.ok()?;
            field.clear().await.ok()?;
            field.send_keys(text).await.ok()
        })
        .await;
    }

    /// Presses a key on the page itself.
    pub(crate) async fn press(&self, key: &str) {
        // Keys that are sent to an element would fail if the page has just replaced it.
        let strokes = key.chars().flat_map(|value| [KeyAction::Down { value }, KeyAction::Up { value }]);
        let keys = strokes.fold(KeyActions::new(String::from("keyboard")), InputSource::then);
        self.client.perform_actions(keys).await.unwrap();
    }

    /// Runs a script in the page.
    pub(crate) async fn run(&self, script: &str) -> Value {
        self.client.execute(script, Vec::new()).await.unwrap()
    }

    /// Takes a screenshot of the whole page, if [`SCREENSHOTS`] is set.
    pub(crate) async fn screenshot(&self, name: &str) {
        use base64::Engine as _;
        let Some(directory) = std::env::var_os(SCREENSHOTS) else { return };
        let shot = self
            .tools("Page.captureScreenshot", json!({"format": "png", "captureBeyondViewport": true}))
            .await;
        let bytes = base64::engine::general_purpose::STANDARD.decode(shot["data"].as_str().unwrap());
        let directory = PathBuf::from(directory);
        std::fs::create_dir_all(&directory).unwrap();
        std::fs::write(directory.join(format!("{name}.png")), bytes.unwrap()).unwrap();
    }

    /// Errors and warnings of scripts and of the content security policy, since the last call.
    pub(crate) async fn problems(&self) -> Vec<String> {
        let log = self
            .client
            .issue_cmd(Extension { path: "se/log", body: json!({"type": "browser"}) })
            .await
            .unwrap();
        let entries = log.as_array().cloned().unwrap_or_default();
        let messages = entries.iter().filter_map(|entry| entry["message"].as_str().map(str::to_owned));
        // The browser also logs error responses, which the tests cause on purpose.
        messages.filter(|message| !message.contains("Failed to load resource")).collect()
    }

    pub(crate) async fn close(self) {
        self.client.close().await.unwrap();
    }
}
