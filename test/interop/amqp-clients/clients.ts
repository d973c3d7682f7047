/**
 * The AMQP clients under test. Each has a program that reads the nodes' URLs from `AMQP_URLS`, separated by spaces, and takes one command:
 *
 * - `check` tests the client's features, and prints their names.
 * - `publish` publishes numbers until it is killed, and prints each one that is confirmed.
 * - `work` consumes the numbers until it is killed, and prints each one before it acknowledges it.
 */
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { type Installable, pipInstall, pythonCommand, run } from '../kafka-clients/install.ts'
import { mavenClient } from '../../support/maven-client.ts'

export interface AmqpClient extends Installable {
  /** Returns the arguments for `env` that start the program installed in `directory`, trusting the CA. */
  prepare(directory: string, caFile: string): Promise<readonly string[]>
}

const here = import.meta.dirname

function python(name: string, program: string, ...packages: readonly string[]): AmqpClient {
  return {
    name,
    version: packages.join(' '),
    install: (directory) => pipInstall(directory, ...packages),
    prepare: async (directory, caFile) => [`SSL_CERT_FILE=${caFile}`, ...pythonCommand(directory), '-u', join(here, program)],
  }
}

function node(name: string, program: string, ...packages: readonly string[]): AmqpClient {
  return {
    name,
    version: packages.join(' '),
    async install(directory) {
      await run(directory, 'npm', 'install', '--prefix', directory, '--ignore-scripts', '--no-audit', ...packages)
    },
    async prepare(directory, caFile) {
      cpSync(join(here, program), join(directory, program))
      return [`NODE_EXTRA_CA_CERTS=${caFile}`, process.execPath, join(directory, program)]
    },
  }
}

export const amqplib: AmqpClient = node('amqplib', 'run-amqplib.mjs', 'amqplib@2.4.4')

/** `.ci/install-tools` installs it from Debian. */
const symfony: AmqpClient = {
  name: 'symfony',
  version: 'the installed Symfony Messenger and php-amqp',
  async install(directory) {
    await run(directory, 'php', '-r', 'require "Symfony/Component/Messenger/autoload.php"; new AMQPConnection();')
  },
  prepare: async (_, caFile) => [`CA_FILE=${caFile}`, 'php', '-d', 'display_errors=stderr', join(here, 'run-symfony.php')],
}

export const QUICK_CLIENTS: readonly AmqpClient[] = [
  amqplib,
  python('pika', 'run_pika.py', 'pika==1.5.2'),
  python('celery', 'run_celery.py', 'celery==5.7.0', 'kombu==5.7.0', 'amqp==5.4.2'),
  symfony,
]

const NESTJS = ['common', 'core', 'microservices'].map((name) => `@nestjs/${name}@12.6.3`)

export const CLIENTS: readonly AmqpClient[] = [
  ...QUICK_CLIENTS,
  node('amqplib-oldest', 'run-amqplib.mjs', 'amqplib@0.8.0'),
  python('pika-oldest', 'run_pika.py', 'pika==1.1.0'),
  python('celery-oldest', 'run_celery.py', 'celery==5.4.0', 'kombu==5.4.2', 'amqp==5.2.0'),
  node('nestjs', 'run-nestjs.mjs', ...NESTJS, 'amqp-connection-manager@5.0.1', 'amqplib@2.4.4'),
  mavenClient(join(here, 'spring'), '4.2.0'),
  mavenClient(join(here, 'jms'), '3.4.0'),
]
