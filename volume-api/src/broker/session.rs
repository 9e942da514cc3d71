//! One AMQP connection that declares its queues, publishes with confirmations and closes.
//! It has no background task, so a timeout may drop it at any point.

use super::frames::{FRAME_BYTES_MAX, Frames};
use super::{AmqpError, PUBLISH_TIMEOUT, QueueType, RabbitOptions};
use amq_protocol::frame::{AMQPContentHeader, AMQPFrame, ProtocolVersion};
use amq_protocol::protocol::AMQPClass::{self, Basic, Channel, Confirm, Connection, Exchange, Queue};
use amq_protocol::protocol::{BasicProperties, basic, channel, confirm, connection, exchange, queue};
use amq_protocol::types::{AMQPValue, FieldTable};
use std::collections::BTreeSet;

const CHANNEL: u16 = 1;
const FRAME_OVERHEAD_BYTES: usize = 8;
const PERSISTENT: u8 = 2;
const SUCCESS: u16 = 200;
const NOT_FOUND: u16 = 404;

pub(super) struct Session(Frames);

impl Session {
    pub async fn open(mut frames: Frames, options: &RabbitOptions, password: &str) -> Result<Session, AmqpError> {
        use connection::AMQPMethod::{Open, Start, StartOk, Tune, TuneOk};
        frames.send(AMQPFrame::ProtocolHeader(ProtocolVersion::amqp_0_9_1())).await?;
        let Connection(Start(_)) = frames.receive().await? else { return Err(AmqpError::Protocol) };
        let mut session = Session(frames);
        // Without this capability, RabbitMQ answers a wrong password by closing the socket.
        let capabilities = table("authentication_failure_close", AMQPValue::Boolean(true));
        let sign_in = connection::StartOk {
            client_properties: table("capabilities", AMQPValue::FieldTable(capabilities)),
            mechanism: "PLAIN".into(),
            response: format!("\0{}\0{password}", options.username).into(),
            locale: "en_US".into(),
        };
        let Connection(Tune(_)) = session.call(Connection(StartOk(sign_in))).await? else {
            return Err(AmqpError::Protocol);
        };
        // The session ends before it owes a heartbeat. The broker's own let it notice a connection that was given up.
        let heartbeat = PUBLISH_TIMEOUT.as_secs() as u16;
        let limits = connection::TuneOk { channel_max: CHANNEL, frame_max: FRAME_BYTES_MAX as u32, heartbeat };
        session.send(Connection(TuneOk(limits))).await?;
        session.call(Connection(Open(connection::Open { virtual_host: options.virtual_host.as_str().into() }))).await?;
        session.open_channel().await?;
        Ok(session)
    }

    /// Returns when the queue of every topic has all messages.
    pub async fn deliver(&mut self, options: &RabbitOptions, messages: &[String]) -> Result<(), AmqpError> {
        let queues: Vec<String> = options.topics.iter().map(|topic| format!("{topic}.info")).collect();
        self.declare_all(options, &queues).await?;
        self.call(Confirm(confirm::AMQPMethod::Select(confirm::Select::default()))).await?;
        for queue in &queues {
            for message in messages {
                self.publish(&options.exchange, queue, message.as_bytes()).await?;
            }
        }
        let mut unconfirmed: BTreeSet<u64> = (1..).take(queues.len() * messages.len()).collect();
        while !unconfirmed.is_empty() {
            match self.0.receive().await? {
                Basic(basic::AMQPMethod::Ack(basic::Ack { delivery_tag, multiple })) => {
                    unconfirmed.retain(|tag| *tag > delivery_tag || (*tag < delivery_tag && !multiple));
                }
                Basic(basic::AMQPMethod::Nack(_) | basic::AMQPMethod::Return(_)) => return Err(AmqpError::Rejected),
                _ => return Err(AmqpError::Protocol),
            }
        }
        Ok(())
    }

    pub async fn close(mut self) -> Result<(), AmqpError> {
        let close = connection::Close { reply_code: SUCCESS, ..Default::default() };
        self.call(Connection(connection::AMQPMethod::Close(close))).await.map(drop)
    }

    /// Like oslo.messaging, the publisher creates the queues, so that they keep messages until a listener starts.
    async fn declare_all(&mut self, options: &RabbitOptions, queues: &[String]) -> Result<(), AmqpError> {
        let (name, durable) = (options.exchange.as_str(), options.queue_type != QueueType::Transient);
        let topic = exchange::Declare { exchange: name.into(), kind: "topic".into(), durable, ..Default::default() };
        self.declare(|passive| Exchange(exchange::AMQPMethod::Declare(exchange::Declare { passive, ..topic.clone() })))
            .await?;
        for key in queues {
            let mut new = queue::Declare { queue: key.as_str().into(), durable, ..Default::default() };
            if options.queue_type == QueueType::Quorum {
                new.arguments = table("x-queue-type", AMQPValue::LongString("quorum".into()));
            }
            self.declare(|passive| Queue(queue::AMQPMethod::Declare(queue::Declare { passive, ..new.clone() })))
                .await?;
            let routing_key = key.as_str().into();
            let bind = queue::Bind { queue: new.queue, exchange: name.into(), routing_key, ..Default::default() };
            self.call(Queue(queue::AMQPMethod::Bind(bind))).await?;
        }
        Ok(())
    }

    /// Declares passively first, which accepts an existing exchange or queue whatever its properties are.
    async fn declare(&mut self, method: impl Fn(bool) -> AMQPClass) -> Result<(), AmqpError> {
        match self.call(method(true)).await {
            Err(AmqpError::Refused { code: NOT_FOUND, .. }) => {}
            found => return found.map(drop),
        }
        self.send(Channel(channel::AMQPMethod::CloseOk(channel::CloseOk {}))).await?;
        self.open_channel().await?;
        self.call(method(false)).await.map(drop)
    }

    async fn publish(&mut self, exchange: &str, key: &str, body: &[u8]) -> Result<(), AmqpError> {
        // Unless it is mandatory, a message that reaches no queue is confirmed too.
        let publish =
            basic::Publish { exchange: exchange.into(), routing_key: key.into(), mandatory: true, immediate: false };
        let properties = BasicProperties::default()
            .with_content_type("application/json".into())
            .with_content_encoding("utf-8".into())
            .with_delivery_mode(PERSISTENT);
        let header =
            AMQPContentHeader { class_id: publish.get_amqp_class_id(), body_size: body.len() as u64, properties };
        self.send(Basic(basic::AMQPMethod::Publish(publish))).await?;
        self.0.send(AMQPFrame::Header(CHANNEL, header)).await?;
        for part in body.chunks(FRAME_BYTES_MAX - FRAME_OVERHEAD_BYTES) {
            self.0.send(AMQPFrame::Body(CHANNEL, part.to_vec())).await?;
        }
        Ok(())
    }

    async fn open_channel(&mut self) -> Result<(), AmqpError> {
        self.call(Channel(channel::AMQPMethod::Open(channel::Open {}))).await.map(drop)
    }

    async fn send(&mut self, method: AMQPClass) -> Result<(), AmqpError> {
        let channel = if matches!(method, Connection(_)) { 0 } else { CHANNEL };
        self.0.send(AMQPFrame::Method(channel, method)).await
    }

    async fn call(&mut self, method: AMQPClass) -> Result<AMQPClass, AmqpError> {
        let class = std::mem::discriminant(&method);
        self.send(method).await?;
        let reply = self.0.receive().await?;
        if std::mem::discriminant(&reply) == class { Ok(reply) } else { Err(AmqpError::Protocol) }
    }
}

fn table(key: &str, value: AMQPValue) -> FieldTable {
    let mut table = FieldTable::default();
    table.insert(key.into(), value);
    table
}
