//! A stream to a coordinator on which a test can send entries that are no valid messages.

use http::uri::PathAndQuery;
use pactum_proto::batches::Entries;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

use super::Node;

impl Node {
    pub async fn open_stream<Down: prost::Message + Default + 'static>(
        &self,
        path: &'static str,
    ) -> Result<(mpsc::Sender<Entries>, Streaming<Down>), Status> {
        let (up, requests) = mpsc::channel(16);
        let mut client = tonic::client::Grpc::new(self.channel.clone());
        client.ready().await.unwrap();
        let (request, path) = (Request::new(ReceiverStream::new(requests)), PathAndQuery::from_static(path));
        Ok((up, client.streaming(request, path, ProstCodec::default()).await?.into_inner()))
    }
}
