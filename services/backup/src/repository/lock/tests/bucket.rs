//! Deletions whose request is held up after their last check, against an S3 server that checks the dates of signatures.

use super::{VOLUME, id, try_backup, verify};
use crate::repository::lease::Lease;
use crate::{Freed, Phase, Repository, RepositoryError, S3Options, Task, now};
use ashlar_http_client::proxy::Proxies;
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

const PIECES: &str = "/0/";

#[derive(Clone, Copy)]
enum Fault {
    Hold,
    /// Holds the request, and answers as a proxy that has given up.
    GatewayTimeout,
    Close,
}

struct Deletion {
    keys: Vec<String>,
    signed_at: i64,
}

#[derive(Default)]
struct Server {
    /// With their modification times.
    objects: BTreeMap<String, (Vec<u8>, i64)>,
    is_full: bool,
    seconds_behind: i64,
    /// For the next deletion of a key that contains the text.
    fault: Option<(&'static str, Fault)>,
    held: Vec<Deletion>,
    holding: Arc<Notify>,
}

impl Server {
    fn now(&self) -> i64 {
        now() as i64 - self.seconds_behind
    }

    /// Ages everything but the writers' locks, which have heartbeats.
    fn pass_minutes(&mut self, minutes: i64) {
        let objects = self.objects.iter_mut().filter(|(key, _)| !key.contains(".write.")).map(|(_, (_, at))| at);
        objects.chain(self.held.iter_mut().map(|held| &mut held.signed_at)).for_each(|at| *at -= minutes * 60);
    }

    /// Carries out the oldest held request, unless its signature has expired.
    fn deliver(&mut self) {
        let deletion = self.held.remove(0);
        if self.now() - deletion.signed_at <= 15 * 60 {
            self.objects.retain(|key, _| !deletion.keys.contains(key));
        }
    }

    fn list(&self, prefix: &str) -> String {
        let rows = BTreeSet::from_iter(self.objects.iter().filter_map(|(key, (content, at))| {
            let (size, at) = (content.len(), Timestamp::from_second(*at).unwrap());
            let fields = format!("<Key>{key}</Key><Size>{size}</Size><LastModified>{at}</LastModified>");
            Some(match key.strip_prefix(prefix)?.split_once('/') {
                Some((name, _)) => format!("<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>"),
                None => format!("<Contents>{fields}</Contents>"),
            })
        }));
        format!("<ListBucketResult>{}</ListBucketResult>", String::from_iter(rows))
    }

    fn delete(&mut self, body: &str, date: &str) -> Result<(u16, Vec<u8>), Fault> {
        let keys = Vec::from_iter(body.split("<Key>").skip(1).map(|rest| rest.split('<').next().unwrap().to_owned()));
        match self.fault.take_if(|(text, _)| keys.iter().any(|key| key.contains(*text))) {
            None => {
                self.objects.retain(|key, _| !keys.contains(key));
                let keys = keys.join("</Key></Deleted><Deleted><Key>");
                Ok((200, format!("<DeleteResult><Deleted><Key>{keys}</Key></Deleted></DeleteResult>").into()))
            }
            Some((_, Fault::Close)) => Err(Fault::Close),
            Some((_, fault)) => {
                self.held.push(Deletion { keys, signed_at: date.parse::<Timestamp>().unwrap().as_second() });
                self.holding.notify_one();
                Err(fault)
            }
        }
    }

    fn handle(&mut self, head: &str, body: Vec<u8>) -> Result<(u16, Vec<u8>), Fault> {
        let words = Vec::from_iter(head.split(' '));
        let url = url::Url::parse(&format!("http://server{}", words[1])).unwrap();
        let key = url.path().trim_start_matches("/bucket/");
        Ok(match (words[0], url.query_pairs().find(|(name, _)| name == "prefix")) {
            ("GET", Some((_, prefix))) => (200, self.list(&prefix).into()),
            ("GET", None) => self.objects.get(key).map_or((404, Vec::new()), |(content, _)| (200, content.clone())),
            ("PUT", _) if self.is_full => (507, Vec::new()),
            ("PUT", _) => {
                self.objects.insert(key.to_owned(), (body, self.now()));
                (200, Vec::new())
            }
            _ => self.delete(&String::from_utf8(body).unwrap(), header(head, "x-amz-date: ").unwrap())?,
        })
    }
}

fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    head.lines().find_map(|line| line.strip_prefix(name))
}

async fn serve(mut stream: BufReader<TcpStream>, server: Arc<Mutex<Server>>) -> std::io::Result<()> {
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head).await? == 0 {
                return Ok(());
            }
        }
        let mut body = vec![0; header(&head, "content-length: ").map_or(0, |text| text.parse().unwrap())];
        stream.read_exact(&mut body).await?;
        let reply = server.lock().unwrap().handle(&head, body);
        let (status, body) = match reply {
            Ok(reply) => reply,
            Err(Fault::Hold) => continue,
            Err(Fault::GatewayTimeout) => (504, Vec::new()),
            Err(Fault::Close) => return Ok(()),
        };
        let now = Timestamp::from_second(server.lock().unwrap().now()).unwrap();
        let date = now.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string();
        let headers = format!("date: {date}\r\nlast-modified: {date}\r\netag: e\r\ncontent-length: {}", body.len());
        let response = [format!("HTTP/1.1 {status} \r\n{headers}\r\n\r\n").into_bytes(), body].concat();
        stream.write_all(&response).await?;
    }
}

struct Bucket {
    repository: Repository,
    server: Arc<Mutex<Server>>,
    _credentials: tempfile::NamedTempFile,
}

impl Bucket {
    /// Has the backup "old" of the byte 1.
    async fn new(seconds_behind: i64) -> Bucket {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let credentials = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(credentials.path(), "aws_access_key_id=k\naws_secret_access_key=s\n").unwrap();
        let options = S3Options {
            url: "s3://bucket".to_owned(),
            endpoint: Some(format!("http://{}", listener.local_addr().unwrap())),
            region: None,
            credentials_file: Some(credentials.path().to_owned()),
        };
        let repository = Repository::s3_through(&options, Proxies::default()).unwrap();
        let server = Arc::new(Mutex::new(Server { seconds_behind, ..Server::default() }));
        let bucket = Bucket { repository, server: server.clone(), _credentials: credentials };
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(BufReader::new(stream), server.clone()));
            }
        });
        assert_eq!(bucket.back_up("old").await, 0);
        bucket
    }

    fn server(&self) -> MutexGuard<'_, Server> {
        self.server.lock().unwrap()
    }

    fn has(&self, text: &str) -> bool {
        self.server().objects.keys().any(|key| key.contains(text))
    }

    /// Makes room, backs up the byte 1, and returns for how many minutes that had to wait.
    async fn back_up(&self, name: &str) -> i64 {
        self.server().is_full = false;
        let mut writer = self.repository.writer(VOLUME, &id(1, name)).await.unwrap();
        for minutes in (0..60).step_by(2) {
            let Some(waiting) = try_backup(writer, 1, name).await else { return minutes };
            writer = waiting;
            self.server().pass_minutes(2);
        }
        panic!("the backup waits for ever");
    }

    async fn delete(&self, is_full: bool) -> Result<Freed, RepositoryError> {
        self.server().is_full = is_full;
        self.repository.remove(VOLUME, &id(1, "old"), None, &BTreeMap::new()).await?.run(&Task::default()).await
    }

    /// Runs `work` until it has sent a deletion of such a key.
    async fn suspend_at(&self, text: &'static str, work: impl Future) {
        self.server().fault = Some((text, Fault::Hold));
        let holding = self.server().holding.clone();
        tokio::select! {
            _ = work => panic!("nothing deletes {text}"),
            () = holding.notified() => {}
        }
    }

    async fn assert_next_backup_survives_the_held_request(&self) {
        let minutes = self.back_up("new").await;
        self.server().deliver();
        assert_eq!(verify(&self.repository, "late request").await, [id(1, "new")]);
        assert_eq!(minutes, 26);
        assert!(!self.has("/lock.") && !self.has("/revoked."));
    }
}

#[tokio::test]
async fn a_batch_that_is_held_up_deletes_nothing_of_a_later_backup() {
    for is_full in [false, true] {
        for seconds_behind in [-600, 0, 180] {
            let bucket = Bucket::new(seconds_behind).await;
            bucket.suspend_at(PIECES, bucket.delete(is_full)).await;
            bucket.assert_next_backup_survives_the_held_request().await;
        }
    }
}

#[tokio::test]
async fn a_batch_is_not_sent_after_its_lease() {
    let bucket = Bucket::new(0).await;
    let paths = Vec::from_iter(bucket.server().objects.keys().map(|key| key.as_str().into()));
    let lease = Lease { ends_at: now() - 1, in_flight: Arc::default() };
    assert!(lease.cover(bucket.repository.delete(paths)).await.is_err());
    assert!(bucket.has(PIECES));
}

#[tokio::test]
async fn a_batch_that_timed_out_keeps_the_lock_although_its_retry_has_succeeded() {
    let bucket = Bucket::new(0).await;
    bucket.server().fault = Some((PIECES, Fault::GatewayTimeout));
    bucket.delete(false).await.unwrap();
    assert!(!bucket.has(PIECES), "the retry has deleted the pieces");
    bucket.assert_next_backup_survives_the_held_request().await;
}

#[tokio::test]
async fn a_closed_connection_leaves_no_lock() {
    let bucket = Bucket::new(0).await;
    bucket.server().fault = Some((PIECES, Fault::Close));
    bucket.delete(false).await.unwrap();
    assert!(bucket.server().fault.is_none());
    assert!(!bucket.has(VOLUME));
}

#[tokio::test]
async fn a_suspended_writer_does_not_remove_a_spare_that_was_taken_meanwhile() {
    let bucket = Bucket::new(0).await;
    bucket.suspend_at("/spare.", bucket.back_up("suspended")).await;
    bucket.server().objects.retain(|key, _| !key.contains("/lock."));
    bucket.suspend_at(PIECES, bucket.delete(true)).await;
    bucket.server().deliver();
    bucket.assert_next_backup_survives_the_held_request().await;
}

#[tokio::test]
async fn a_host_whose_clock_is_ahead_breaks_no_lock_and_says_why_it_frees_nothing() {
    for is_full in [false, true] {
        let bucket = Bucket::new(600).await;
        let writer = bucket.repository.writer(VOLUME, "running").await.unwrap();
        assert!(bucket.delete(is_full).await.unwrap().is_deferred);
        assert!(bucket.has("/lock.write."));
        writer.end(false).await;
        assert!(matches!(bucket.delete(is_full).await, Err(RepositoryError::ClockAhead)));
        assert!(bucket.has(PIECES));
    }
}

#[tokio::test]
async fn a_replaced_worker_of_the_api_keeps_its_lock() {
    let (bucket, volume, known) = (Bucket::new(0).await, id(0, "volume"), BTreeMap::new());
    let remove = async || bucket.repository.remove(&volume, "backup", None, &known).await.unwrap();
    let (_replaced, successor) = (remove().await, remove().await);
    assert!(!successor.run(&Task::default()).await.unwrap().is_deferred);
    assert!(bucket.has("/lock.sweep."));
}

#[tokio::test]
async fn a_restore_does_not_wait_for_a_deletion_without_a_heartbeat() {
    let (bucket, task) = (Bucket::new(0).await, Task::default());
    bucket.suspend_at(PIECES, bucket.delete(false)).await;
    bucket.server().pass_minutes(6);
    bucket.repository.protecting(VOLUME, &task, async { Ok(()) }).await.unwrap();
    assert_eq!(task.progress().borrow().phase, Phase::Preparing);
}
