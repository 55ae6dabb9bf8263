import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Map;
import org.apache.rocketmq.client.apis.*;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;

public class Receive {
    public static void main(String[] arguments) throws Exception {
        var server = ClientConfiguration.newBuilder().setEndpoints("127.0.0.1:8081").enableSsl(false).build();
        try (var consumer = ClientServiceProvider.loadService().newSimpleConsumerBuilder()
                .setClientConfiguration(server).setConsumerGroup("readers")
                .setSubscriptionExpressions(Map.of("Greetings", FilterExpression.SUB_ALL))
                .setAwaitDuration(Duration.ofSeconds(10)).build()) {
            for (var message : consumer.receive(16, Duration.ofSeconds(30))) {
                System.out.println(StandardCharsets.UTF_8.decode(message.getBody()));
                consumer.ack(message);
            }
        }
    }
}
