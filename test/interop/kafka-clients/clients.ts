/** The Kafka clients under test and their versions. `contract.ts` documents the fields. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { COMPILED_CLIENTS } from './compiled-clients.ts'
import type { KafkaClient } from './contract.ts'
import { MissingTool, outputOf, pipInstall, pythonCommand, run } from './install.ts'

const here = import.meta.dirname

export const kcat: KafkaClient = {
  name: 'kcat',
  // The latest release, which distributions also ship.
  version: '1.7.1',
  can: ['group'],
  isIdempotent: true,
  async install(directory) {
    if (outputOf('kcat', '-V') !== undefined) return
    if (process.getuid?.() !== 0 || outputOf('apt-get', '--version') === undefined) throw new MissingTool('needs kcat')
    await run(directory, 'apt-get', 'update')
    await run(directory, 'apt-get', 'install', '-y', '--no-install-recommends', 'kcat')
  },
  program: () => ['sh', join(here, 'kcat.sh')],
}

/** Defines a Python client. `name` is its PyPI package, and `program` its test program in `python/`. */
function python(name: string, version: string, program: string, can: KafkaClient['can'] = ['group', 'admin']): KafkaClient {
  return {
    name,
    version,
    can,
    isIdempotent: true,
    install: (directory) => pipInstall(directory, `${name}==${version}`),
    program: (directory) => [...pythonCommand(directory), join(here, 'python', program)],
  }
}

/** A client that is a dev dependency of the project, so `npm ci` installs it. */
function node(name: string, program: string, can: KafkaClient['can'] = ['group', 'admin']): KafkaClient {
  const { version } = JSON.parse(readFileSync(join(here, '../../../node_modules', name, 'package.json'), 'utf8')) as { version: string }
  return {
    name,
    version,
    can,
    isIdempotent: true,
    install: async () => {},
    program: () => [process.execPath, join(here, 'node', program)],
  }
}

export const CLIENTS: readonly KafkaClient[] = [
  kcat,
  python('confluent-kafka', '2.16.2', 'run_confluent.py', ['group', 'share', 'admin', 'transactions']),
  python('kafka-python', '3.0.13', 'run_kafka_python.py'),
  python('aiokafka', '0.14.0', 'run_aiokafka.py'),
  node('kafkajs', 'run-kafkajs.ts', ['group', 'admin', 'transactions']),
  node('@platformatic/kafka', 'run-platformatic.ts'),
  ...COMPILED_CLIENTS,
]
