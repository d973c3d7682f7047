/** Shared by the TypeScript client programs: line input and output, and command dispatch. `contract.ts` specifies the commands. */

/** Connection settings for the client library. */
export const SETTINGS = JSON.parse(process.env['KAFKA_SETTINGS'] ?? '{}') as object

export interface Line {
  readonly key: string
  readonly value: string
}

/** Yields the input lines in chunks, as they arrive. */
export async function* portions(): AsyncGenerator<Line[]> {
  let unfinished = ''
  for await (const text of process.stdin.setEncoding('utf8')) {
    const lines = `${unfinished}${text as string}`.split('\n')
    unfinished = lines.pop() ?? ''
    if (lines.length > 0) yield lines.map(lineOf)
  }
}

function lineOf(line: string): Line {
  const [key = '', value = ''] = line.split('\t')
  return { key, value }
}

export function show(...fields: readonly unknown[]): void {
  process.stdout.write(`${fields.map(String).join('\t')}\n`)
}

export type Commands = Readonly<Record<string, (...words: string[]) => Promise<void>>>

/** Runs the command given on the command line. `commandsOf` receives the bootstrap addresses. */
export async function obey(commandsOf: (bootstrap: string[]) => Commands): Promise<void> {
  const [bootstrap = '', command = '', ...words] = process.argv.slice(2)
  await commandsOf(bootstrap.split(','))[command]?.(...words)
}
