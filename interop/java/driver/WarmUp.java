import java.io.DataInputStream;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.nio.channels.Channels;
import java.util.concurrent.FutureTask;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.remoting.netty.NettyClientConfig;
import org.apache.rocketmq.remoting.netty.NettyRemotingClient;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;

/**
 * Sends one request to a socket of this process. The first request of a JVM loads Netty and the JSON
 * library. On a busy machine, that takes longer than the 3 s that a client waits for a route.
 */
final class WarmUp {
    private static final int LIMIT_MS = 60_000;

    private WarmUp() {
    }

    static void run() throws Exception {
        // The 4.x client sets up its log file with its first producer, and Netty needs that log.
        new DefaultMQProducer();
        NettyClientConfig config = new NettyClientConfig();
        config.setUseTLS(false);
        config.setConnectTimeoutMillis(LIMIT_MS);
        NettyRemotingClient client = new NettyRemotingClient(config);
        client.start();
        try (ServerSocket server = new ServerSocket(0, 1, InetAddress.getByName("127.0.0.1"))) {
            FutureTask<Socket> answering = new FutureTask<>(() -> answer(server.accept()));
            new Thread(answering).start();
            RemotingCommand request = RemotingCommand.createRequestCommand(0, null);
            request.addExtField("topic", "t");
            client.invokeSync("127.0.0.1:" + server.getLocalPort(), request, LIMIT_MS);
            answering.get().close();
        } finally {
            client.shutdown();
        }
    }

    /** Sends the request back as its own answer, and returns the open socket. */
    private static Socket answer(Socket socket) throws Exception {
        DataInputStream in = new DataInputStream(socket.getInputStream());
        byte[] frame = new byte[in.readInt()];
        in.readFully(frame);
        RemotingCommand command = RemotingCommand.decode(ByteBuffer.wrap(frame));
        command.markResponseType();
        Channels.newChannel(socket.getOutputStream()).write(command.encode());
        return socket;
    }
}
