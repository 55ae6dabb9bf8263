use rocketmq::conf::{ClientOption, ProducerOption};
use rocketmq::model::message::MessageBuilder;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut server = ClientOption::default();
    server.set_access_url("127.0.0.1:8081");
    server.set_enable_tls(false);
    let mut options = ProducerOption::default();
    options.set_topics(vec!["Greetings"]);
    let mut producer = rocketmq::Producer::new(options, server)?;
    producer.start().await?;
    let body = b"hello from Rust".to_vec();
    let message = MessageBuilder::builder().set_topic("Greetings").set_body(body).build()?;
    println!("sent {}", producer.send(message).await?.message_id());
    Ok(producer.shutdown().await?)
}
