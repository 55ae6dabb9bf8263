use rocketmq::conf::{ClientOption, SimpleConsumerOption};
use rocketmq::model::common::{FilterExpression, FilterType};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut server = ClientOption::default();
    server.set_access_url("127.0.0.1:8081");
    server.set_enable_tls(false);
    let mut options = SimpleConsumerOption::default();
    options.set_consumer_group("readers");
    options.set_topics(vec!["Greetings"]);
    let mut consumer = rocketmq::SimpleConsumer::new(options, server)?;
    consumer.start().await?;
    let all = FilterExpression::new(FilterType::Tag, "*");
    for message in consumer.receive("Greetings", &all).await? {
        println!("{}", String::from_utf8_lossy(message.body()));
        consumer.ack(&message).await?;
    }
    Ok(consumer.shutdown().await?)
}
