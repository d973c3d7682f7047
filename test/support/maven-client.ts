/** Installs and starts the test program of a Java client. */
import { cpSync } from 'node:fs'
import { basename, join } from 'node:path'
import { type Installable, run } from '../interop/kafka-clients/install.ts'

export interface MavenClient extends Installable {
  /** Returns the command that starts the program installed in `directory`, trusting the CA. */
  prepare(directory: string, caFile: string): Promise<string[]>
}

/** The folder `source` is named after the client, and contains `pom.xml` and `Client.java`. */
export function mavenClient(source: string, version: string): MavenClient {
  const name = basename(source)
  return {
    name,
    version,
    sources: [source],
    async install(directory) {
      cpSync(source, directory, { recursive: true })
      await run(directory, 'mvn', '-q', '-B', `-Dclient=${version}`, 'dependency:copy-dependencies', '-DoutputDirectory=libraries')
      await run(directory, 'javac', '-cp', 'libraries/*', '-d', '.', 'Client.java')
    },
    async prepare(directory, caFile) {
      const [store, password] = [`${caFile}.${name}.p12`, 'changeit']
      await run(directory, 'keytool', '-importcert', '-noprompt', '-file', caFile, '-keystore', store, '-storepass', password)
      const trust = [`-Djavax.net.ssl.trustStore=${store}`, `-Djavax.net.ssl.trustStorePassword=${password}`]
      const classes = `${directory}:${join(directory, 'libraries/*')}`
      return ['java', '-XX:TieredStopAtLevel=1', '-XX:+UseSerialGC', ...trust, '-cp', classes, 'tasks.Client']
    },
  }
}
