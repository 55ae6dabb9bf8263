//! Keys of listening sockets.

use super::config_table;
use crate::check::{log_levels, memory_limit, networks};
use crate::value::INT_MAX;

config_table! {
    |env|
    /// Listening sockets of every server (Java: `NettyServerConfig`).
    pub struct ServerConfig("NettyServerConfig");

    /// Address to listen on.
    restart file @protects bind_address "bindAddress": String = "0.0.0.0".into(), in 1..=255;
    /// Answers requests in progress before the process ends. Skua always does this.
    needless open "enableShutdownGracefully": bool = false;
    /// Not a key of RocketMQ: every user who can change the configuration by request can also change addresses, ports and names, as in RocketMQ. If false, only a Super user can change these.
    restart file guarded_keys_by_request "guardedKeysByRequest": bool = false;
    /// Not a key of RocketMQ: port of /health, /ready and /metrics. 0 means listenPort + 3, or metricsPromExporterPort if metricsExporterType=PROM. -1 means no port.
    restart guarded http_port "httpPort": i32 = 0, in -1..=65535;
    /// Port to listen on; the default is 10911 for a broker and 9876 for a name server.
    restart guarded @important listen_port "listenPort": u16 = 0;
    /// Not a key of RocketMQ: which log lines are written. The value is a level, for example info, or has levels for parts of the program, for example skua_store=debug,info.
    live open log_level "logLevel": String = "info".into(), checked log_levels;
    /// Not a key of RocketMQ: MiB of memory for the process. The limits of buffers, caches and connections follow from it. 0 means the limit of its cgroup, or else the memory of the machine. A larger value than that has no effect.
    restart open memory_limit_mib "memoryLimitMiB": u32 = 0, checked memory_limit;
    /// Not a key of RocketMQ: addresses of proxies, separated by commas. Client addresses in the PROXY protocol are accepted only from them. By default they are accepted from everybody, or from nobody if access control is on. A name server counts as protected, unless it has authenticationEnabled=false. So does a port for gRPC clients with innerClientAuthenticationCredentials.
    restart file @protects proxy_protocol_from "proxyProtocolFrom": Option<String> = None, checked networks;
    /// The most requests to clients that wait for an answer.
    needless open "serverAsyncSemaphoreValue": i32 = 64;
    /// Threads that handle answers from clients.
    needless open "serverCallbackExecutorThreads": i32 = 0;
    /// Seconds without traffic after which a connection is closed.
    restart open server_channel_max_idle_time_seconds "serverChannelMaxIdleTimeSeconds": u32 = 120, in 1..=INT_MAX;
    /// Uses Netty's second thread group.
    needless open "serverNettyWorkerGroupEnable": bool = true;
    /// The most one-way requests to clients in progress.
    needless open "serverOnewaySemaphoreValue": i32 = 256;
    /// Pools Netty's buffers.
    needless open "serverPooledByteBufAllocatorEnable": bool = true;
    /// Netty threads that read and write.
    needless open "serverSelectorThreads": i32 = 3;
    /// Connections that may wait to be accepted.
    restart open server_socket_backlog "serverSocketBacklog": u32 = 1024, in 1..=INT_MAX;
    /// Bytes of a socket's receive buffer. 0 leaves it to the kernel, if the process has at least 1 GiB of memory.
    restart open server_socket_rcv_buf_size "serverSocketRcvBufSize": u32 = 0;
    /// Bytes of a socket's send buffer. 0 leaves it to the kernel, if the process has at least 1 GiB of memory.
    restart open server_socket_snd_buf_size "serverSocketSndBufSize": u32 = 0;
    /// Netty threads that decode and encode.
    needless open "serverWorkerThreads": i32 = 8;
    /// Seconds that an orderly stop may take.
    inert open "shutdownWaitTimeSeconds": i32 = 30;
    /// Uses Netty's own epoll.
    needless open "useEpollNativeSelector": bool = false;
    /// Bytes of unsent answers at which Netty stops writing to a connection.
    needless open "writeBufferHighWaterMark": i32 = 0;
    /// Bytes of unsent answers at which Netty writes to the connection again.
    needless open "writeBufferLowWaterMark": i32 = 0;
}
