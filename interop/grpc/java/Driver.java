// Drives the Java client `rocketmq-client-java` by commands on standard input; see ../README.md.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Collections;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;
import java.util.zip.CRC32;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.LitePushConsumer;
import org.apache.rocketmq.client.apis.consumer.MessageListener;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.MessageBuilder;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.apis.producer.SendReceipt;
import org.apache.rocketmq.client.apis.producer.Transaction;
import org.apache.rocketmq.client.apis.producer.TransactionResolution;

public class Driver {
    static final ClientServiceProvider PROVIDER = ClientServiceProvider.loadService();
    static final Map<String, AutoCloseable> CLIENTS = new HashMap<>();
    /** What the broker gives for delayed messages, by the message's body. */
    static final Map<String, String> RECALL_HANDLES = new HashMap<>();
    static final Map<String, Thread> FLOODS = new ConcurrentHashMap<>();
    static final CompletableFuture<Void> RELEASED = new CompletableFuture<>();

    static synchronized void tell(String line) {
        System.out.println("@ " + line);
        System.out.flush();
    }

    static ClientConfiguration configuration(Map<String, String> values) {
        var builder = ClientConfiguration.newBuilder();
        if (values.containsKey("ak")) {
            builder.setCredentialProvider(new StaticSessionCredentialsProvider(values.get("ak"), values.get("sk")));
        }
        return builder
            .setEndpoints(values.get("namesrv"))
            // The usual 3 s are too few for the first call of a JVM on a busy machine.
            .setRequestTimeout(Duration.ofMillis(Long.parseLong(values.getOrDefault("timeout", "15000"))))
            .enableSsl(values.containsKey("tls"))
            .setNamespace(values.getOrDefault("ns", ""))
            .build();
    }

    static String shown(byte[] body) {
        CRC32 crc = new CRC32();
        crc.update(body);
        String first = new String(body, StandardCharsets.UTF_8).split(" ", 2)[0];
        return "body=" + first + " size=" + body.length + " crc=" + crc.getValue();
    }

    static void got(String word, String by, MessageView view) {
        ByteBuffer buffer = view.getBody();
        byte[] body = new byte[buffer.remaining()];
        buffer.get(body);
        tell(word + " by=" + by + " topic=" + view.getTopic() + " " + shown(body) + " tag=" + view.getTag().orElse("")
            + " times=" + (view.getDeliveryAttempt() - 1) + " id=" + view.getMessageId()
            + " group=" + view.getMessageGroup().orElse("") + " lite=" + view.getLiteTopic().orElse("")
            + " keys=" + String.join(",", view.getKeys()) + " due=" + view.getProperties().get("due"));
    }

    static Producer producer(Map<String, String> values) throws Exception {
        return PROVIDER.newProducerBuilder()
            .setClientConfiguration(configuration(values))
            .setTopics(values.get("topic"))
            .setTransactionChecker(view -> {
                tell("asked by=java id=" + view.getMessageId());
                return TransactionResolution.COMMIT;
            })
            .build();
    }

    static void send(String name, Map<String, String> values) throws Exception {
        Producer producer = (Producer) CLIENTS.get(name);
        String[] tags = values.getOrDefault("tags", "").split(",");
        for (int i = 0; i < Integer.parseInt(values.get("count")); i++) {
            StringBuilder text = new StringBuilder(values.get("prefix") + "-" + i);
            int size = Integer.parseInt(values.getOrDefault("size", "0"));
            if (text.length() < size) {
                text.append(' ');
                while (text.length() < size) {
                    text.append('x');
                }
            }
            byte[] body = text.toString().getBytes(StandardCharsets.UTF_8);
            String tag = tags[i % tags.length];
            MessageBuilder builder = PROVIDER.newMessageBuilder().setTopic(values.get("topic")).setKeys("k" + i).setBody(body);
            if (!tag.isEmpty()) {
                builder.setTag(tag);
            }
            if (values.containsKey("props")) {
                String[] property = values.get("props").split(":");
                builder.addProperty(property[0], property[1]);
            }
            if (values.containsKey("ordered")) {
                builder.setMessageGroup(values.get("ordered"));
            }
            if (values.containsKey("delay")) {
                builder.setDeliveryTimestamp(System.currentTimeMillis() + Long.parseLong(values.get("delay")));
            }
            if (values.containsKey("priority")) {
                builder.setPriority(Integer.parseInt(values.get("priority")));
            }
            if (values.containsKey("lite")) {
                builder.setLiteTopic(values.get("lite"));
            }
            SendReceipt receipt;
            if (values.containsKey("end")) {
                Transaction transaction = producer.beginTransaction();
                receipt = producer.send(builder.build(), transaction);
                switch (values.get("end")) {
                    case "commit": transaction.commit(); break;
                    case "rollback": transaction.rollback(); break;
                    default: break;
                }
            } else {
                receipt = producer.send(builder.build());
            }
            RECALL_HANDLES.put(values.get("prefix") + "-" + i, receipt.getRecallHandle());
            tell("sent by=" + name + " topic=" + values.get("topic") + " " + shown(body) + " tag=" + tag
                + " id=" + receipt.getMessageId());
        }
    }

    /** Sends until `halt`, and tells each failed send as `lost`. */
    static void flood(String name, Map<String, String> values) {
        Producer producer = (Producer) CLIENTS.get(name);
        String topic = values.get("topic");
        Thread thread = new Thread(() -> {
            for (int i = 0; FLOODS.containsKey(name); i++) {
                byte[] body = (values.get("prefix") + "-" + i).getBytes(StandardCharsets.UTF_8);
                try {
                    producer.send(PROVIDER.newMessageBuilder().setTopic(topic).setBody(body).build());
                    tell("sent by=" + name + " topic=" + topic + " " + shown(body) + " tag=");
                } catch (Exception e) {
                    tell("lost by=" + name + " " + shown(body) + " why=" + String.valueOf(e).replaceAll("\\s", "_"));
                }
                LockSupport.parkNanos(Long.parseLong(values.get("pause")) * 1_000_000);
            }
        });
        FLOODS.put(name, thread);
        thread.start();
    }

    static void recall(String name, Map<String, String> values) throws Exception {
        String handle = RECALL_HANDLES.get(values.get("body"));
        tell("recalled by=" + name + " id="
            + ((Producer) CLIENTS.get(name)).recallMessage(values.get("topic"), handle).getMessageId());
    }

    static AutoCloseable consumer(String name, Map<String, String> values) throws Exception {
        FilterExpression filter = values.containsKey("tags")
            ? new FilterExpression(values.get("tags")) : FilterExpression.SUB_ALL;
        Map<String, FilterExpression> wanted = Collections.singletonMap(values.get("topic"), filter);
        int refusals = Integer.parseInt(values.getOrDefault("fail", "0"));
        AtomicBoolean hasRefused = new AtomicBoolean();
        MessageListener listener = view -> {
            if (values.containsKey("hang")) {
                got("hung", name, view);
                RELEASED.join();
            }
            boolean refused = view.getDeliveryAttempt() <= refusals
                || (view.getTag().orElse("").equals("once") && !hasRefused.getAndSet(true));
            got(refused ? "refused" : "got", name, view);
            return refused ? ConsumeResult.FAILURE : ConsumeResult.SUCCESS;
        };
        if (values.get("kind").equals("push")) {
            return PROVIDER.newPushConsumerBuilder()
                .setClientConfiguration(configuration(values))
                .setConsumerGroup(values.get("group"))
                .setSubscriptionExpressions(wanted)
                .setMessageListener(listener)
                .build();
        }
        if (values.get("kind").equals("lite")) {
            LitePushConsumer consumer = PROVIDER.newLitePushConsumerBuilder()
                .setClientConfiguration(configuration(values))
                .setConsumerGroup(values.get("group"))
                .bindTopic(values.get("topic"))
                .setMessageListener(listener)
                .build();
            for (String lite : values.get("lite").split(",")) {
                consumer.subscribeLite(lite);
            }
            return consumer;
        }
        SimpleConsumer consumer = PROVIDER.newSimpleConsumerBuilder()
            .setClientConfiguration(configuration(values))
            .setConsumerGroup(values.get("group"))
            .setAwaitDuration(Duration.ofSeconds(5))
            .setSubscriptionExpressions(wanted)
            .build();
        Duration invisible = Duration.ofSeconds(Long.parseLong(values.getOrDefault("invisible", "30")));
        Thread thread = new Thread(() -> {
            while (CLIENTS.containsKey(name)) {
                try {
                    for (MessageView view : consumer.receive(32, invisible)) {
                        got("got", name, view);
                        consumer.ack(view);
                    }
                } catch (Exception e) {
                    e.printStackTrace();
                    LockSupport.parkNanos(50_000_000);
                }
            }
        });
        thread.setDaemon(true);
        CLIENTS.put(name, consumer);
        thread.start();
        return consumer;
    }

    public static void main(String[] arguments) throws Exception {
        tell("ready");
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            String[] words = line.split(" +");
            Map<String, String> values = new HashMap<>();
            for (int i = 3; i < words.length; i++) {
                String[] pair = words[i].split("=", 2);
                values.put(pair[0], pair[1]);
            }
            try {
                switch (words[1]) {
                    case "producer": CLIENTS.put(words[2], producer(values)); break;
                    case "send": send(words[2], values); break;
                    case "flood": flood(words[2], values); break;
                    case "halt": FLOODS.remove(words[2]).join(); break;
                    case "recall": recall(words[2], values); break;
                    case "consumer": CLIENTS.put(words[2], consumer(words[2], values)); break;
                    case "release": RELEASED.complete(null); break;
                    case "stop": CLIENTS.remove(words[2]).close(); break;
                    default: throw new IllegalArgumentException("no such verb: " + words[1]);
                }
                tell("end " + words[0]);
            } catch (Exception e) {
                e.printStackTrace();
                tell("fail " + words[0] + " " + String.valueOf(e).replace('\n', ' '));
            }
        }
        // A push consumer's end would wait for its long poll.
        Runtime.getRuntime().halt(0);
    }
}
