/** `tidemark cert create`: generates TLS certificates for clusters that have no CA of their own. */
import { randomBytes } from 'node:crypto'
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { isIP } from 'node:net'
import { join } from 'node:path'
import type { Command } from 'commander'
import { TidemarkError } from '../../protocol/errors.ts'
import { quoted, wholeNumber } from '../terminal/arguments.ts'
import type { Issued, CertificateOptions } from './certificate-maker.ts'
import { note } from '../terminal/output.ts'
import { retryWhileBusySync } from '../../runtime/busy-files.ts'

interface CertFlags {
  readonly out: string
  readonly host: readonly string[]
  readonly days: string
}

const AUTHORITY = 'ca'
const SECRET = 'cluster.secret'
const SECRET_BYTES = 32
const AUTHORITY_DAYS = 3650
const DAYS_MAX = 3650

/** A DNS name, optionally with a wildcard as its first label. */
const NAME = /^(\*\.)?[A-Za-z0-9_]([A-Za-z0-9_.-]{0,251}[A-Za-z0-9_])?$/

export function addCert(program: Command): void {
  program
    .command('cert')
    .description('generate TLS certificates')
    .command('create')
    .description(
      'create a CA, a node certificate, a client certificate for the user admin, and the cluster secret; run it again to renew the certificates with the existing CA',
    )
    .requiredOption('--out <directory>', 'output directory')
    .requiredOption('--host <names...>', 'all host names and IP addresses of the nodes')
    .option('--days <number>', 'validity period in days', '365')
    .action(create)
}

async function create({ out, host, days: daysText }: CertFlags): Promise<void> {
  const days = wholeNumber(daysText, '--days')
  if (days < 1 || days > DAYS_MAX) throw new TidemarkError('USAGE', `--days must be between 1 and ${DAYS_MAX}, got ${days}`)
  const invalidHost = host.find((name) => isIP(name) === 0 && !NAME.test(name))
  if (invalidHost !== undefined)
    throw new TidemarkError('USAGE', `--host is ${JSON.stringify(invalidHost)}, expected a host name or an IP address without a port`)
  const { createAuthority, issue } = await import('./certificate-maker.ts')
  mkdirSync(out, { recursive: true, mode: 0o700 })
  const nowMs = Date.now()
  const existing = readIssued(out, AUTHORITY)
  const authority = existing ?? createAuthority({ commonName: 'tidemark', days: AUTHORITY_DAYS, nowMs })
  if (existing === undefined) writeIssued(out, AUTHORITY, authority)
  const sign = (subject: Pick<CertificateOptions, 'commonName' | 'hosts'>): Issued => {
    try {
      return issue(authority, { ...subject, days, nowMs })
    } catch (error) {
      throw new TidemarkError('USAGE', `cannot issue a certificate from ${join(out, AUTHORITY)}.pem: ${(error as Error).message}`, {
        cause: error,
      })
    }
  }
  writeIssued(out, 'node', sign({ commonName: 'node', hosts: host }))
  writeIssued(out, 'admin', sign({ commonName: 'admin' }))
  writeSecret(join(out, SECRET))
  const fileOf = (name: string): string => quoted(join(out, name))
  note(`${fileOf('ca.key')} can issue certificates that the cluster trusts: do not copy it to the nodes`)
  note(`a node:   tidemark serve --tls-ca ${fileOf('ca.pem')} --tls-cert ${fileOf('node.pem')} --tls-key ${fileOf('node.key')}`)
  note(`a client: tidemark topic list --tls-ca ${fileOf('ca.pem')} --tls-cert ${fileOf('admin.pem')} --tls-key ${fileOf('admin.key')}`)
}

/** Generates the cluster secret file unless it exists. An existing secret is kept, because all nodes must share the same one. */
function writeSecret(path: string): void {
  if (!existsSync(path)) writeFileSync(path, `${randomBytes(SECRET_BYTES).toString('base64url')}\n`, { mode: 0o600 })
}

function readIssued(directory: string, name: string): Issued | undefined {
  const [cert, key] = [join(directory, `${name}.pem`), join(directory, `${name}.key`)]
  if (!existsSync(cert)) return undefined
  if (!existsSync(key)) throw new TidemarkError('USAGE', `cannot issue certificates: ${cert} exists, but its private key ${key} is missing`)
  return { cert: readFileSync(cert, 'utf8'), key: readFileSync(key, 'utf8') }
}

/** Writes a certificate and its key. Replaces each file atomically, because a running node may reload it at any time. */
function writeIssued(directory: string, name: string, { cert, key }: Issued): void {
  for (const [path, text, mode] of [
    [join(directory, `${name}.key`), key, 0o600],
    [join(directory, `${name}.pem`), cert, 0o644],
  ] as const) {
    writeFileSync(`${path}.new`, text, { mode })
    retryWhileBusySync(() => renameSync(`${path}.new`, path))
  }
}
