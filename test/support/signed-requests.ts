/** Signs SQS requests with the signer of the AWS SDK, which is the reference for the node's verifier. */
import { SQSClient } from '@aws-sdk/client-sqs'
import type { RequestHead } from '../../broker/transport/sqs/signature.ts'

process.env['AWS_EC2_METADATA_DISABLED'] = 'true'

export interface Credentials {
  readonly accessKeyId: string
  readonly secretAccessKey: string
}

export interface SignOptions {
  readonly body?: string | Uint8Array
  readonly path?: string
  readonly query?: Record<string, string[]>
  readonly headers?: Record<string, string>
  readonly region?: string
  readonly atMs?: number
  readonly unsigned?: readonly string[]
}

/** Returns the headers of a signed POST request. By default it is a `ListQueues` request with the body `{}`. */
export async function sign(credentials: Credentials, options: SignOptions = {}): Promise<Record<string, string>> {
  const { body = '{}', path = '/', query = {}, region = 'us-east-1', atMs = Date.now(), unsigned } = options
  const headers = {
    host: 'localhost',
    'content-type': 'application/x-amz-json-1.0',
    'x-amz-target': 'AmazonSQS.ListQueues',
    ...options.headers,
  }
  const signer = await new SQSClient({
    credentials: { ...credentials },
    region: 'us-east-1',
    endpoint: 'http://127.0.0.1',
    defaultsMode: 'standard',
  }).config.signer()
  const request = { method: 'POST', protocol: 'http:', hostname: 'localhost', path, query, headers, body }
  return (await signer.sign(request, { signingRegion: region, signingDate: new Date(atMs), unsignableHeaders: new Set(unsigned) })).headers
}

/** A POST request as the HTTP server of Node.js presents it. */
export function headOf(headers: Record<string, string>, url = '/'): RequestHead {
  return {
    method: 'POST',
    url,
    headersDistinct: Object.fromEntries(Object.entries(headers).map(([name, value]) => [name, [value.trim()]])),
  }
}
