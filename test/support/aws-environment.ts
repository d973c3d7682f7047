/** Confines a program that uses an AWS SDK to a local server. */
import { devNull } from 'node:os'

export interface StaticCredentials {
  readonly accessKeyId: string
  readonly secretAccessKey: string
}

/**
 * Returns the program's complete environment. It inherits no profile, credentials or proxy, and the default endpoint of every AWS service
 * is `port` on 127.0.0.1.
 */
export function awsEnvironment(scheme: 'http' | 'https', port: number, credentials: StaticCredentials): Record<string, string> {
  return {
    PATH: process.env['PATH'] ?? '',
    AWS_ENDPOINT_URL: `${scheme}://127.0.0.1:${port}`,
    AWS_REGION: 'us-east-1',
    AWS_DEFAULT_REGION: 'us-east-1',
    AWS_ACCESS_KEY_ID: credentials.accessKeyId,
    AWS_SECRET_ACCESS_KEY: credentials.secretAccessKey,
    AWS_EC2_METADATA_DISABLED: 'true',
    AWS_CONFIG_FILE: devNull,
    AWS_SHARED_CREDENTIALS_FILE: devNull,
  }
}
