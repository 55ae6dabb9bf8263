import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.LongStream;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Load for Kafka: `Produce ADDRESSES`. See `Peer::send` in bench/src/peers/servers.rs for the lines
 * that it reads and prints.
 */
public class Produce {
    static final int PARTITIONS = 8;
    /** Bytes of a batch's header, and of a record without its body of 64 B to 8 kB. */
    static final int BATCH_OVERHEAD = 61, RECORD_OVERHEAD = 9;
    static final long SECOND = 1_000_000_000L, READY_TIMEOUT = 120 * SECOND;

    public static void main(String[] args) throws Exception {
        for (Scanner in = new Scanner(System.in); in.hasNext(); ) {
            int size = in.nextInt(), inFlight = in.nextInt(), batch = in.nextInt();
            String topic = readyTopic(args[0], in.nextBoolean());
            int warmUp = in.nextInt(), seconds = in.nextInt();
            Map<String, Object> config = Map.of(
                "bootstrap.servers", args[0],
                "acks", "all",
                // The other servers do not look for duplicates either.
                "enable.idempotence", false,
                "max.in.flight.requests.per.connection", inFlight / batch,
                // A batch of exactly this size is full, so it does not wait for `linger.ms`.
                "batch.size", BATCH_OVERHEAD + batch * (size + RECORD_OVERHEAD),
                "linger.ms", 100,
                "send.buffer.bytes", -1,
                "enable.metrics.push", false);
            try (var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
                producer.partitionsFor(topic);
                System.out.println("{}");
                produce(producer, topic, size, inFlight, batch, warmUp, seconds);
            }
        }
    }

    /** Creates the topic if it is missing, and waits until all replicas are in sync. */
    static String readyTopic(String addresses, boolean synced) throws Exception {
        int replicas = addresses.split(",").length;
        NewTopic topic = new NewTopic(synced ? "synced" : "send", PARTITIONS, (short) replicas).configs(Map.of(
            "min.insync.replicas", "" + (replicas / 2 + 1),
            "flush.messages", "" + (synced ? 1 : Long.MAX_VALUE)));
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", addresses))) {
            for (long began = System.nanoTime(); ; Thread.sleep(200)) {
                Exception cause = null;
                try {
                    if (!admin.listTopics().names().get().contains(topic.name())) {
                        admin.createTopics(List.of(topic)).all().get();
                    }
                    var found = admin.describeTopics(List.of(topic.name())).allTopicNames().get().get(topic.name());
                    if (found.partitions().stream().allMatch(it -> it.leader() != null && it.isr().size() == replicas)) {
                        return topic.name();
                    }
                } catch (ExecutionException notReady) {
                    cause = notReady;
                }
                if (System.nanoTime() - began > READY_TIMEOUT) {
                    throw new IllegalStateException("the topic is not ready", cause);
                }
            }
        }
    }

    static void produce(Producer<byte[], byte[]> producer, String topic, int size, int inFlight, int batch,
            int warmUp, int seconds) throws InterruptedException {
        byte[] body = new byte[size];
        new Random().nextBytes(body);
        Semaphore free = new Semaphore(inFlight);
        // All callbacks run on the producer's one thread.
        LongStream.Builder measured = LongStream.builder();
        AtomicLong refused = new AtomicLong();
        long from = System.nanoTime() + warmUp * SECOND, until = from + seconds * SECOND;
        for (int nth = 0; System.nanoTime() < until; nth++) {
            free.acquire(batch);
            long began = System.nanoTime();
            Callback answered = (metadata, error) -> {
                long now = System.nanoTime();
                if (now >= from && error != null) {
                    refused.incrementAndGet();
                } else if (now >= from && now <= until) {
                    measured.add(now - began);
                }
                free.release();
            };
            var message = new ProducerRecord<byte[], byte[]>(topic, nth % PARTITIONS, System.currentTimeMillis(), null, body);
            for (int i = 0; i < batch; i++) {
                producer.send(message, answered);
            }
        }
        free.acquire(inFlight);
        long[] times = measured.build().toArray();
        Arrays.sort(times);
        System.out.printf(Locale.ROOT,
            "{\"messages\":%d,\"messagesPerSecond\":%f,\"errors\":[{\"count\":%d}],"
                + "\"latencyMs\":{\"p50\":%f,\"p99\":%f,\"p999\":%f,\"max\":%f}}%n",
            times.length, (double) times.length / seconds, refused.get(),
            millis(times, 500), millis(times, 990), millis(times, 999), millis(times, 1000));
    }

    static double millis(long[] sorted, long perMille) {
        return sorted.length == 0 ? 0 : sorted[(int) ((sorted.length - 1) * perMille / 1000)] / 1e6;
    }
}
