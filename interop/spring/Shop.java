package shop;

import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.spring.annotation.*;
import org.apache.rocketmq.spring.core.*;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.messaging.Message;
import org.springframework.messaging.support.MessageBuilder;
import org.springframework.stereotype.Service;

/** Uses the starter's template and listeners. Each topic has a group with the same name. */
@SpringBootApplication
public class Shop {
    static final List<String> ORDERS = new CopyOnWriteArrayList<>();
    static final List<Integer> STEPS = new CopyOnWriteArrayList<>();

    @Service
    @RocketMQMessageListener(topic = "Orders", consumerGroup = "Orders", selectorExpression = "paid",
        delayLevelWhenNextConsume = 1)
    public static class Orders implements RocketMQListener<MessageExt> {
        public void onMessage(MessageExt message) {
            String body = new String(message.getBody());
            if (body.equals("retried") && message.getReconsumeTimes() == 0) {
                throw new IllegalStateException("the first attempt fails on purpose");
            }
            ORDERS.add(body);
        }
    }

    @Service
    @RocketMQMessageListener(topic = "Steps", consumerGroup = "Steps", consumeMode = ConsumeMode.ORDERLY)
    public static class Steps implements RocketMQListener<Integer> {
        public void onMessage(Integer step) {
            STEPS.add(step);
        }
    }

    @Service
    @RocketMQMessageListener(topic = "Prices", consumerGroup = "Prices")
    public static class Prices implements RocketMQReplyListener<String, String> {
        public String onMessage(String item) {
            return item + " costs 3";
        }
    }

    @RocketMQTransactionListener
    public static class Payments implements RocketMQLocalTransactionListener {
        public RocketMQLocalTransactionState executeLocalTransaction(Message message, Object state) {
            return (RocketMQLocalTransactionState) state;
        }

        public RocketMQLocalTransactionState checkLocalTransaction(Message message) {
            return RocketMQLocalTransactionState.UNKNOWN;
        }
    }

    static void until(String what, Callable<Boolean> condition) throws Exception {
        long deadline = System.currentTimeMillis() + 120_000;
        while (!condition.call()) {
            assert System.currentTimeMillis() < deadline : "waited for " + what + ": " + ORDERS + STEPS;
            Thread.sleep(100);
        }
    }

    static Message<String> message(String body) {
        return MessageBuilder.withPayload(body).setHeader("KEYS", body).build();
    }

    public static void main(String[] arguments) throws Exception {
        // The threads of the clients would keep the JVM alive.
        Thread.currentThread().setUncaughtExceptionHandler((thread, failure) -> {
            failure.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        RocketMQTemplate template = SpringApplication.run(Shop.class, arguments).getBean(RocketMQTemplate.class);
        String paid = "Orders:paid";
        template.syncSend(paid, message("plain"));
        template.convertAndSend("Orders:open", "filtered");
        template.sendOneWay(paid, "one-way");
        template.convertAndSend(paid, "retried");
        template.syncSend(paid, List.of(message("batch-1"), message("batch-2")));
        template.sendMessageInTransaction(paid, message("rolled-back"), RocketMQLocalTransactionState.ROLLBACK);
        template.sendMessageInTransaction(paid, message("committed"), RocketMQLocalTransactionState.COMMIT);
        template.syncSend(paid, message("level"), 60_000, 1);
        template.syncSendDelayTimeSeconds(paid, "timer", 1);
        template.syncSendDelayTimeSeconds(paid, "much-later", 7200);
        List<Integer> steps = List.of(1, 2, 3, 4, 5);
        steps.forEach(step -> template.syncSendOrderly("Steps", step, "order-7"));
        template.convertAndSend("Pulled", "pulled");

        // The starter's client (5.3.2) waits for a reply only if the request has a callback and a hash key.
        CompletableFuture<String> price = new CompletableFuture<>();
        template.sendAndReceive("Prices", "tea", new RocketMQLocalRequestCallback<String>() {
            public void onSuccess(String reply) {
                price.complete(reply);
            }

            public void onException(Throwable failure) {
                price.completeExceptionally(failure);
            }
        }, "key", 120_000);
        assert price.get().equals("tea costs 3") : price.get();
        until("the pulled message", () -> template.receive(String.class).contains("pulled"));
        until("the steps", () -> STEPS.equals(steps));
        List<String> wanted = List.of("plain", "one-way", "retried", "batch-1", "batch-2", "committed", "level", "timer");
        until("the orders", () -> ORDERS.containsAll(wanted));
        assert wanted.containsAll(ORDERS) : ORDERS;

        // The clients stay connected for the tools and the metrics.
        System.out.println("everything works");
    }
}
