/** `tidemark cert create`: certificates for a start. An authority of your own does as well. */
import { randomBytes } from 'node:crypto'
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { isIP } from 'node:net'
import { join } from 'node:path'
import type { Command } from 'commander'
import { TidemarkError } from '../../protocol/errors.ts'
import { quoted, wholeNumber } from '../terminal/arguments.ts'
import type { Issued, Wanted } from './certificate-maker.ts'
import { note } from '../terminal/output.ts'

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

/** A name as it stands in DNS, perhaps with a star in front. */
const NAME = /^(\*\.)?[A-Za-z0-9_]([A-Za-z0-9_.-]{0,251}[A-Za-z0-9_])?$/

export function addCert(program: Command): void {
  program
    .command('cert')
    .description('certificates for TLS')
    .command('create')
    .description(
      'make an authority, a certificate for the nodes and one for the user admin, and a secret by which nodes know each other; again: renew the certificates, with the authority that is there',
    )
    .requiredOption('--out <directory>', 'where to put them')
    .requiredOption('--host <names...>', 'every name and address at which nodes are reached')
    .option('--days <number>', 'how long they count', '365')
    .action(create)
}

async function create({ out, host, days: daysText }: CertFlags): Promise<void> {
  const days = wholeNumber(daysText, '--days')
  if (days < 1 || days > DAYS_MAX) throw new TidemarkError('USAGE', `--days is ${days}, allowed is 1 to ${DAYS_MAX}`)
  const wrong = host.find((name) => isIP(name) === 0 && !NAME.test(name))
  if (wrong !== undefined)
    throw new TidemarkError('USAGE', `--host is ${JSON.stringify(wrong)}, expected a name or an address without port`)
  const { createAuthority, issue } = await import('./certificate-maker.ts')
  mkdirSync(out, { recursive: true, mode: 0o700 })
  const nowMs = Date.now()
  const known = readIssued(out, AUTHORITY)
  const authority = known ?? createAuthority({ commonName: 'tidemark', days: AUTHORITY_DAYS, nowMs })
  if (known === undefined) writeIssued(out, AUTHORITY, authority)
  const sign = (wanted: Pick<Wanted, 'commonName' | 'hosts'>): Issued => {
    try {
      return issue(authority, { ...wanted, days, nowMs })
    } catch (error) {
      throw new TidemarkError('USAGE', `${join(out, AUTHORITY)}.pem cannot sign: ${(error as Error).message}`, { cause: error })
    }
  }
  writeIssued(out, 'node', sign({ commonName: 'node', hosts: host }))
  writeIssued(out, 'admin', sign({ commonName: 'admin' }))
  writeSecret(join(out, SECRET))
  const fileOf = (name: string): string => quoted(join(out, name))
  note(`${fileOf('ca.key')} makes certificates that all believe: keep it away from the nodes`)
  note(`a node:   tidemark serve --tls-ca ${fileOf('ca.pem')} --tls-cert ${fileOf('node.pem')} --tls-key ${fileOf('node.key')}`)
  note(`a client: tidemark topic list --tls-ca ${fileOf('ca.pem')} --tls-cert ${fileOf('admin.pem')} --tls-key ${fileOf('admin.key')}`)
}

/** The same for all nodes: one that is there stays. */
function writeSecret(path: string): void {
  if (!existsSync(path)) writeFileSync(path, `${randomBytes(SECRET_BYTES).toString('base64url')}\n`, { mode: 0o600 })
}

function readIssued(directory: string, name: string): Issued | undefined {
  const [cert, key] = [join(directory, `${name}.pem`), join(directory, `${name}.key`)]
  if (!existsSync(cert)) return undefined
  if (!existsSync(key)) throw new TidemarkError('USAGE', `${cert} is there and ${key} is not: without it nothing can be signed`)
  return { cert: readFileSync(cert, 'utf8'), key: readFileSync(key, 'utf8') }
}

/** A node that reads the files meanwhile finds old or new ones, never a half. */
function writeIssued(directory: string, name: string, { cert, key }: Issued): void {
  for (const [path, text, mode] of [
    [join(directory, `${name}.key`), key, 0o600],
    [join(directory, `${name}.pem`), cert, 0o644],
  ] as const) {
    writeFileSync(`${path}.new`, text, { mode })
    renameSync(`${path}.new`, path)
  }
}
