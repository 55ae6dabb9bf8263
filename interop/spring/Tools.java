package shop;

import java.util.Map;
import java.util.Set;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.message.MessageClientExt;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.protocol.body.CMResult;
import org.apache.rocketmq.remoting.protocol.subscription.SubscriptionGroupConfig;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;
import org.apache.rocketmq.tools.admin.api.TrackType;

/** Makes the calls of rocketmq-exporter and rocketmq-dashboard, with the admin library that both use. */
class Tools {
    /** The topic and its group. */
    static final String ORDERS = "Orders";

    final DefaultMQAdminExt admin = new DefaultMQAdminExt(60_000);
    final String broker;

    Tools(String nameServer) throws Exception {
        admin.setNamesrvAddr(nameServer);
        admin.start();
        broker = admin.examineBrokerClusterInfo().getBrokerAddrTable().values().iterator().next().selectBrokerAddr();
    }

    public static void main(String[] arguments) {
        try {
            Tools tools = new Tools(arguments[0]);
            tools.exporter();
            tools.dashboard();
            System.out.println("everything works");
        } catch (Throwable failure) {
            failure.printStackTrace();
            System.exit(1);
        }
    }

    void exporter() throws Exception {
        for (String topic : admin.fetchAllTopicList().getTopicList()) {
            assert !admin.examineTopicRouteInfo(topic).getBrokerDatas().isEmpty() : topic;
            assert !admin.examineTopicStats(topic).getOffsetTable().isEmpty() : topic;
        }
        assert admin.queryTopicConsumeByWho(ORDERS).getGroupList().equals(Set.of(ORDERS));
        assert admin.getAllProducerInfo(broker).getData().containsKey("shop");
        while (admin.examineConsumeStats(ORDERS, ORDERS).computeTotalDiff() > 0) {
            Thread.sleep(100);
        }
        counted(ORDERS, "TOPIC_PUT_NUMS", "TOPIC_PUT_SIZE");
        counted("Orders@Orders", "GROUP_GET_NUMS", "GROUP_GET_SIZE", "SNDBCK_PUT_NUMS");
        counted("DefaultCluster", "BROKER_PUT_NUMS", "BROKER_GET_NUMS");

        // The exporter drops all figures of a broker if it cannot parse one of these.
        Map<String, String> figures = admin.fetchBrokerRuntimeStats(broker).getTable();
        String whole = "-?\\d+", decimal = "[\\d.E]+", size = "[\\d.]+ (.i)?B";
        shaped(figures, 6, "msg(Put|Get)Total(TodayNow|TodayMorning|YesterdayMorning)", whole);
        shaped(figures, 9, "(send|pull|query)ThreadPoolQueue(Size|Capacity|HeadWaitTimeMills)", whole);
        shaped(figures, 6, "commitLogM(in|ax)Offset|(put|get)MessageEntireTimeMax|putMessage(Times|Size)Total", whole);
        shaped(figures, 4, "bootTimestamp|(earliestMessage|startAcceptSendRequest)TimeStamp|brokerVersion", whole);
        shaped(figures, 4, "dispatch(MaxBuffer|BehindBytes)|pageCacheLockTimeMills|remainTransientStoreBufferNumbs", whole);
        shaped(figures, 5, "(commitLog|consumeQueue)DiskRatio|putMessageAverageSize|putLatency999?", decimal);
        shaped(figures, 5, "(put|getMiss|getFound|getTotal|getTransferred)Tps", decimal + "( " + decimal + ")* *");
        shaped(figures, 1, "commitLogDirCapacity", "Total : " + size + ", Free : " + size + "\\.");
        shaped(figures, 1, "remainHowManyDataToFlush", size);
        shaped(figures, 1, "putMessageDistributeTime", "null|(\\[\\S+]:\\d{1,9} ?){13}");
        shaped(figures, 1, "scheduleMessageOffset_1", "\\d+,\\d+");
    }

    void counted(String key, String... names) throws Exception {
        for (String name : names) {
            assert admin.viewBrokerStatsData(broker, name, key).getStatsMinute() != null : name;
        }
    }

    static void shaped(Map<String, String> figures, int count, String names, String shape) {
        long found = figures.keySet().stream().filter(name -> name.matches(names) && figures.get(name).matches(shape)).count();
        assert found == count : names + " must be " + shape + " in " + figures;
    }

    void dashboard() throws Exception {
        assert admin.getBrokerConfig(broker).getProperty("brokerClusterName").equals("DefaultCluster");
        admin.createAndUpdateTopicConfig(broker, new TopicConfig("Made", 3, 3));
        assert admin.examineTopicConfig(broker, "Made").getReadQueueNums() == 3;
        admin.deleteTopicInBroker(Set.of(broker), "Made");
        admin.deleteTopicInNameServer(Set.copyOf(admin.getNameServerAddressList()), "Made");
        assert !admin.getAllTopicConfig(broker, 60_000).getTopicConfigTable().containsKey("Made");

        SubscriptionGroupConfig group = new SubscriptionGroupConfig();
        group.setGroupName("Made");
        group.setRetryMaxTimes(3);
        admin.createAndUpdateSubscriptionGroupConfig(broker, group);
        assert admin.examineSubscriptionGroupConfig(broker, "Made").getRetryMaxTimes() == 3;
        assert !admin.resetOffsetByTimestampOld("Made", "Steps", 0, true).isEmpty();
        admin.deleteSubscriptionGroup(broker, "Made", true);
        assert !admin.getAllSubscriptionGroup(broker, 60_000).getSubscriptionGroupTable().containsKey("Made");

        assert !admin.examineProducerConnectionInfo("shop", ORDERS).getConnectionSet().isEmpty();
        String client = admin.examineConsumerConnectionInfo(ORDERS).getConnectionSet().iterator().next().getClientId();
        assert !admin.getConsumerRunningInfo(ORDERS, client, false).getMqTable().isEmpty();

        MessageExt found = admin.queryMessage(ORDERS, "plain", 64, 0, Long.MAX_VALUE).getMessageList().get(0);
        String id = ((MessageClientExt) found).getOffsetMsgId();
        MessageExt message = admin.viewMessage(ORDERS, id);
        assert new String(message.getBody()).equals("plain");
        assert admin.messageTrackDetail(message).get(0).getTrackType() == TrackType.CONSUMED;
        assert admin.consumeMessageDirectly(ORDERS, client, ORDERS, id).getConsumeResult() == CMResult.CR_SUCCESS;
        assert !admin.resetOffsetByTimestamp(ORDERS, ORDERS, 0, true).isEmpty();
    }
}
