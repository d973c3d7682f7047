/** The SQS clients under test: their versions, their installation, and how each trusts a private CA. */
import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { pipInstall, pythonCommand, run } from '../kafka-clients/install.ts'
import { mavenClient } from '../../support/maven-client.ts'
import type { SqsClient } from './contract.ts'

const here = import.meta.dirname
const REQUIREMENTS = join(here, 'python/requirements.txt')
const OLDEST_REQUIREMENTS = join(here, 'python/requirements-oldest.txt')
const SDK_VERSION = '3.1193.0'

function python(name: string, requirements = REQUIREMENTS): SqsClient {
  return {
    name,
    version: new RegExp(`^${name}==(.+)$`, 'm').exec(readFileSync(requirements, 'utf8'))?.[1] ?? '',
    sources: [requirements],
    install: (directory) => pipInstall(directory, '--constraint', requirements, name),
    // `-S` hides the system's packages. botocore would prefer the CA bundle of an installed certifi to its own.
    prepare: async (directory, caFile) => [
      `AWS_CA_BUNDLE=${caFile}`,
      ...pythonCommand(directory),
      '-S',
      join(here, `python/run_${name}.py`),
    ],
  }
}

export const boto3: SqsClient = python('boto3')

const celery: SqsClient = {
  ...python('celery'),
  async install(directory) {
    await pipInstall(directory, '--requirement', REQUIREMENTS)
    cpSync(join(directory, 'botocore/cacert.pem'), join(directory, 'public-cas.pem'))
  },
  prepare(directory, caFile) {
    // The worker's ReceiveMessage requests ignore AWS_CA_BUNDLE.
    const bundles = [join(directory, 'public-cas.pem'), caFile].map((file) => readFileSync(file, 'utf8'))
    writeFileSync(join(directory, 'botocore/cacert.pem'), bundles.join('\n'))
    return python('celery').prepare(directory, caFile)
  },
}

/** The minimum versions of Celery, kombu and boto3 that `docs/clients/sqs.md` names. */
const oldestCelery: SqsClient = {
  ...python('celery', OLDEST_REQUIREMENTS),
  name: 'celery-oldest',
  install: (directory) => pipInstall(directory, '--requirement', OLDEST_REQUIREMENTS),
}

const sqsConsumer: SqsClient = {
  name: 'sqs-consumer',
  version: '15.0.3',
  sources: [join(here, 'node'), import.meta.filename],
  async install(directory) {
    cpSync(join(here, 'node'), directory, { recursive: true })
    const packages = [`sqs-consumer@${this.version}`, `@aws-sdk/client-sqs@${SDK_VERSION}`]
    await run(directory, 'npm', 'install', '--prefix', directory, '--ignore-scripts', '--no-audit', ...packages)
  },
  prepare: async (directory, caFile) => [`NODE_EXTRA_CA_CERTS=${caFile}`, process.execPath, join(directory, 'run-sqs-consumer.mjs')],
}

export const QUICK_CLIENTS: readonly SqsClient[] = [celery, oldestCelery, sqsConsumer]
export const CLIENTS: readonly SqsClient[] = [
  boto3,
  ...QUICK_CLIENTS,
  mavenClient(join(here, 'spring'), '4.1.0'),
  mavenClient(join(here, 'jms'), '2.1.4'),
]
