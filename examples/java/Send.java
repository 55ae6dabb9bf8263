import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;

public class Send {
    public static void main(String[] arguments) throws Exception {
        var provider = ClientServiceProvider.loadService();
        var server = ClientConfiguration.newBuilder().setEndpoints("127.0.0.1:8081").enableSsl(false).build();
        try (var producer = provider.newProducerBuilder().setClientConfiguration(server).build()) {
            var message = provider.newMessageBuilder().setTopic("Greetings").setBody("hello from Java".getBytes());
            System.out.println("sent " + producer.send(message.build()).getMessageId());
        }
    }
}
