/** Tests Kafka's CLI tools in an administrator's workflow: create a user, grant ACLs, then produce and consume as that user. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { settingsOfJava } from './sasl-settings.ts'
import { Program } from './program.ts'
import type { SecureNode } from './secure-node.ts'

const TOOL_USER = 'written-by-tools'
const TOOL_PASSWORD = 'another password'
const TOPIC = 'written-by-tools'

/** One invocation of a tool. `input` is the lines for its standard input. */
interface Step {
  readonly tool: string
  readonly words: readonly string[]
  readonly input?: readonly string[]
  /** Must match the tool's output, including its error output. */
  readonly expected: RegExp
}

/** Runs Kafka's CLI tools against the node. Returns a description of the first failure, if any. `java` is the command that runs a class. */
export async function driveJavaTools(java: readonly string[], secure: SecureNode, directory: string): Promise<string | undefined> {
  const file = (name: string, text: string): string => {
    writeFileSync(join(directory, name), text, { mode: 0o600 })
    return join(directory, name)
  }
  // The administrator authenticates with a client certificate, stored in one file with its key.
  const keys = `ssl.keystore.type=PEM\nssl.keystore.location=${secure.administrator}\n`
  const trust = `ssl.truststore.type=PEM\nssl.truststore.location=${secure.authority}\n`
  const admin = file('admin.properties', `security.protocol=SSL\n${keys}${trust}`)
  const user = file('user.properties', settingsOfJava('SCRAM-SHA-512', TOOL_USER, TOOL_PASSWORD, secure))
  for (const { tool, words, input = [], expected } of stepsOf(secure.node.address, admin, user)) {
    const program = new Program([...java, `org.apache.kafka.tools.${tool}`], ...words)
    await program.write(input)
    const lines = await program.done().catch((error: unknown) => [String(error)])
    const seen = [...lines, program.errors].join('\n')
    if (!expected.test(seen)) return `${tool} ${words.join(' ')}: expected ${expected}, saw ${JSON.stringify(seen)}`
  }
  return undefined
}

function stepsOf(address: string, admin: string, user: string): readonly Step[] {
  const asAdmin = ['--bootstrap-server', address, '--command-config', admin]
  const asUser = ['--bootstrap-server', address, '--command-config', user]
  const password = `SCRAM-SHA-512=[iterations=8192,password=${TOOL_PASSWORD}]`
  const ofUser = ['--entity-type', 'users', '--entity-name', TOOL_USER]
  return [
    { tool: 'TopicCommand', words: [...asAdmin, '--create', '--topic', TOPIC], expected: /Created topic/ },
    { tool: 'ConfigCommand', words: [...asAdmin, '--alter', ...ofUser, '--add-config', password], expected: /Completed updating config/ },
    { tool: 'ConsoleProducer', words: [...asUser, '--topic', TOPIC], input: ['refused'], expected: /Not authorized to access topics/ },
    {
      tool: 'AclCommand',
      words: [...asAdmin, '--add', '--allow-principal', `User:${TOOL_USER}`, '--producer', '--consumer', '--topic', TOPIC, '--group', '*'],
      expected: /Adding ACLs for resource/,
    },
    { tool: 'AclCommand', words: [...asAdmin, '--list', '--topic', TOPIC], expected: /operation=WRITE, permissionType=ALLOW/ },
    { tool: 'ConsoleProducer', words: [...asUser, '--topic', TOPIC], input: ['written'], expected: /^(?!.*rror)/s },
    {
      tool: 'consumer.ConsoleConsumer',
      words: [...asUser, '--topic', TOPIC, '--from-beginning', '--max-messages', '1'],
      expected: /^written$/m,
    },
  ]
}
