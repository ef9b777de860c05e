//! Sets up the worker's environment for a conformance case: its slots, a token that can be rotated, and the address of
//! its health check.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use tempfile::TempDir;

use super::cases::{TestCase, TestStep, WorkerSetting};
use punctual_client::{HttpTransport, Method, Request, Transport as _};

/// Number of requests to reject before updating the token file. This imitates the delay of a mounted secret.
const REJECTIONS: u32 = 2;

#[derive(Default)]
pub(super) struct WorkerEnvironment {
    pub variables: Vec<(&'static str, String)>,
    /// The token that the test server requires, if any.
    token: Option<RotatingToken>,
    health: Option<SocketAddr>,
}

struct RotatingToken {
    directory: TempDir,
    generation: u32,
    rejections: u32,
}

impl RotatingToken {
    fn text(&self) -> String {
        format!("punctual_{:064x}", self.generation)
    }

    fn path(&self) -> String {
        self.directory.path().join("token").display().to_string()
    }

    /// Writes the token file with an atomic rename, so that the worker never reads half a file.
    fn save(&self) -> io::Result<()> {
        let new = self.directory.path().join("new");
        std::fs::write(&new, self.text())?;
        std::fs::rename(new, self.path())
    }
}

impl WorkerEnvironment {
    pub(super) fn of(case: &TestCase) -> io::Result<Self> {
        let mut environment = Self::default();
        for step in case.steps {
            if let TestStep::Given(setting) = step {
                environment.add(*setting)?;
            }
        }
        Ok(environment)
    }

    fn add(&mut self, setting: WorkerSetting) -> io::Result<()> {
        let variable = match setting {
            WorkerSetting::Slots(slots) => ("PUNCTUAL_SLOTS", slots.to_string()),
            WorkerSetting::HealthCheck => {
                let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
                self.health = Some(address);
                ("PUNCTUAL_HEALTH_LISTEN", address.to_string())
            }
            WorkerSetting::TokenFile | WorkerSetting::MissingTokenFile => {
                let token = self.token.insert(RotatingToken {
                    directory: TempDir::new()?,
                    generation: 1,
                    rejections: 0,
                });
                match setting {
                    WorkerSetting::TokenFile => token.save()?,
                    _ => self.variables.push(("PUNCTUAL_TOKEN", token.text())),
                }
                ("PUNCTUAL_TOKEN_FILE", token.path())
            }
        };
        self.variables.push(variable);
        Ok(())
    }

    pub(super) const fn rotate_token(&mut self) {
        if let Some(token) = &mut self.token {
            token.generation += 1;
            token.rejections = 0;
        }
    }

    pub(super) fn accepts(&mut self, sent: Option<&str>) -> Result<bool, String> {
        let Some(token) = self
            .token
            .as_mut()
            .filter(|token| sent != Some(&token.text()))
        else {
            return Ok(true);
        };
        token.rejections += 1;
        if token.generation > 1 && token.rejections == REJECTIONS {
            token
                .save()
                .map_err(|why| format!("cannot write the token file: {why}"))?;
        }
        Ok(false)
    }

    pub(super) const fn health(&self) -> Option<SocketAddr> {
        self.health
    }
}

/// The status of a GET request to the worker's health check; `None`: no response.
pub(super) async fn probe(address: Option<SocketAddr>, path: &str) -> Option<u16> {
    let request = Request {
        method: Method::Get,
        url: format!("http://{}{path}", address?),
        headers: Vec::new(),
        token: None,
        body: None,
        timeout: Duration::from_secs(2),
    };
    let transport = HttpTransport::new(None, false).ok()?;
    Some(transport.send(request).await.ok()?.status)
}
