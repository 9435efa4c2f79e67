//! `Content-MD5` for uploads to S3. Object Lock requires a checksum, and older servers reject `x-amz-checksum-*`, the
//! only kind that object_store sends.
use super::errors::failure;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use md5::{Digest as _, Md5};
use object_store::{
    aws::{AwsAuthorizer, AwsCredentialProvider},
    client::HttpRequest,
};

#[derive(Clone)]
pub struct Signer {
    pub credentials: AwsCredentialProvider,
    pub region: String,
}

/// A request extension, which the transport turns into the header.
#[derive(Clone)]
pub struct ContentMd5 {
    base64: String,
    signer: Signer,
}

impl ContentMd5 {
    pub fn new(body: &[u8], signer: Signer) -> ContentMd5 {
        ContentMd5 { base64: BASE64_STANDARD.encode(Md5::digest(body)), signer }
    }

    /// Signs the request again, so that the signature covers the header.
    pub async fn add_to(self, request: &mut HttpRequest) -> object_store::Result<()> {
        let headers = request.headers_mut();
        headers.insert("content-md5", self.base64.parse().map_err(failure)?);
        if headers.remove("authorization").is_none() {
            return Ok(());
        }
        // The credentials may have been rotated since the first signature.
        headers.remove("x-amz-security-token");
        let hex = headers.get("x-amz-content-sha256").and_then(|hex| hex.to_str().ok()).unwrap_or_default();
        let sha256: Option<Vec<u8>> =
            (0..64).step_by(2).map(|at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok()).collect();
        let credential = self.signer.credentials.get_credential().await?;
        AwsAuthorizer::new(&credential, "s3", &self.signer.region)
            .with_sign_payload(sha256.is_some())
            .try_authorize(request, sha256.as_deref())
    }
}
