//! The image and the Helm chart in a real Docker engine and a real Kubernetes. `./test containers`
//! starts both, and then runs these tests.

mod docker;
mod kubernetes;
mod rocketmq_files;
