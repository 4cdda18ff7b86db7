//! Client methods for downloading the image of the USB stick.

use std::io;
use std::path::Path;

use bytes::Bytes;
use tokio::fs;
use tokio::io::AsyncWriteExt as _;

use super::call::ApiCall;
use super::{Client, ClientError, RequestContext};
use crate::{ApiError, ErrorCode, StickImage, operations};

impl Client {
    /// Returns one chunk of the stick's image: `GET /v1/stick/content`.
    pub async fn stick_chunk(&self, context: &RequestContext, at: u64) -> Result<Bytes, ClientError> {
        let call = ApiCall::new(&operations::READ_STICK_CHUNK, "download the stick's image", &[]);
        self.http.call(context, call.with_query("at", Some(at))).await
    }

    /// Saves the stick's image as the file `path`, which appears only once it is complete.
    pub async fn save_stick_image(
        &self,
        context: &RequestContext,
        image: &StickImage,
        path: &Path,
    ) -> Result<(), ApiError> {
        let failed = |error: io::Error| {
            let message = format!("cannot write {}: {error}", path.display());
            ApiError::new(ErrorCode::BadLocalFile, message)
        };
        // Renaming over a device would replace its node, and leave the stick empty.
        if fs::symlink_metadata(path).await.is_ok() {
            return Err(failed(io::ErrorKind::AlreadyExists.into()));
        }

        let partial = path.with_added_extension("part");
        let download = async {
            let mut file = fs::File::create(&partial).await.map_err(failed)?;
            let mut at = 0;
            while at < image.size_bytes {
                let chunk = self
                    .stick_chunk(context, at)
                    .await
                    .map_err(|error| error.to_api())?;
                if chunk.is_empty() {
                    return Err(failed(io::ErrorKind::UnexpectedEof.into()));
                }
                file.write_all(&chunk).await.map_err(failed)?;
                at += chunk.len() as u64;
            }

            file.flush().await.map_err(failed)?;
            file.sync_all().await.map_err(failed)?;
            fs::rename(&partial, path).await.map_err(failed)
        };

        let result = download.await;
        if result.is_err() {
            let _may_not_exist = fs::remove_file(&partial).await;
        }
        result
    }
}
