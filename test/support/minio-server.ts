/** A private MinIO server on loopback, which `.ci/install-minio` installs. It has a KMS key, and its bucket has Object Lock. */
import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { S3 } from '@aws-sdk/client-s3'
import { reservePorts } from './ports.ts'
import { NO_AWS_CREDENTIALS, type S3Server, START_TIMEOUT_MS, SUPERVISOR, succeeds } from './s3-server.ts'

export const MINIO_MISSING = 'MinIO is not installed; run .ci/install-minio, or put minio on the PATH'
export const KMS_KEY = 'archive-key'

const BUCKET = 'tidemark-locked'

export interface MinioServer extends Omit<S3Server, 'start' | 'stop'> {
  /** A client for inspecting the bucket. */
  readonly client: S3
}

/** The server accepts virtual-hosted requests for `<bucket>.localhost`. Without MinIO, throws in CI and returns undefined elsewhere. */
export async function startMinio(): Promise<MinioServer | undefined> {
  const directories = [fileURLToPath(new URL('../../.minio/bin', import.meta.url)), ...(process.env['PATH'] ?? '').split(delimiter)]
  const minio = directories.map((directory) => join(directory, 'minio')).find((path) => existsSync(path))
  if (minio === undefined) {
    if ((process.env['CI'] ?? '') !== '') throw new Error(MINIO_MISSING)
    return undefined
  }
  const address = `127.0.0.1:${await reservePorts(1)}`
  const endpoint = `http://${address}`
  const cwd = mkdtempSync(join(tmpdir(), 'tidemark-minio-'))
  const [accessKeyId, secretAccessKey] = ['tidemark-test-key', randomBytes(20).toString('hex')]
  const env = {
    HOME: cwd,
    MINIO_ROOT_USER: accessKeyId,
    MINIO_ROOT_PASSWORD: secretAccessKey,
    MINIO_KMS_SECRET_KEY: `${KMS_KEY}:${randomBytes(32).toString('base64')}`,
    MINIO_DOMAIN: 'localhost',
    MINIO_BROWSER: 'off',
    MINIO_UPDATE: 'off',
  }
  const command = [minio, 'server', '--quiet', '--address', address, join(cwd, 'data')]
  const child = spawn('/bin/sh', ['-c', SUPERVISOR, 'sh', ...command], { cwd, env, stdio: ['pipe', 'ignore', 'pipe'] })
  const exited = once(child, 'exit')
  let log = ''
  child.stdin.on('error', () => {})
  child.stderr.on('data', (chunk: Buffer) => {
    log = (log + String(chunk)).slice(-8000)
  })
  const client = new S3({ endpoint, region: 'us-east-1', defaultsMode: 'legacy', credentials: { accessKeyId, secretAccessKey } })
  const close = async (): Promise<void> => {
    client.destroy()
    child.stdin.end()
    await exited
    rmSync(cwd, { recursive: true, force: true })
  }
  try {
    const deadlineMs = performance.now() + START_TIMEOUT_MS
    while (!(await succeeds('GET', `${endpoint}/minio/health/cluster`))) {
      if (child.exitCode !== null || performance.now() > deadlineMs) throw new Error(`MinIO did not start: ${log}`)
      await delay(25)
    }
    await client.createBucket({ Bucket: BUCKET, ObjectLockEnabledForBucket: true })
    const Rule = { DefaultRetention: { Mode: 'COMPLIANCE', Days: 1 } } as const
    await client.putObjectLockConfiguration({ Bucket: BUCKET, ObjectLockConfiguration: { ObjectLockEnabled: 'Enabled', Rule } })
  } catch (error) {
    await close()
    throw error
  }
  const keys = { AWS_ACCESS_KEY_ID: accessKeyId, AWS_SECRET_ACCESS_KEY: secretAccessKey }
  return { endpoint, bucket: BUCKET, env: { ...NO_AWS_CREDENTIALS, ...keys }, client, close }
}
