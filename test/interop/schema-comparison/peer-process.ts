/** Runs another implementation in a process that responds to each line with a line. */
import { spawn } from 'node:child_process'
import { createInterface } from 'node:readline'

export interface PeerProcess {
  readonly request: (line: string) => Promise<string>
  readonly close: () => void
}

export function startProcess([command = '', ...words]: readonly string[]): PeerProcess {
  const { stdin, stdout } = spawn(command, words, { stdio: ['pipe', 'pipe', 'inherit'] })
  const lines = createInterface({ input: stdout })[Symbol.asyncIterator]()
  return {
    async request(line) {
      stdin.write(`${line}\n`)
      const { done, value } = await lines.next()
      if (done) throw new Error(`${words.at(-1)} exited on the request ${line}`)
      return value
    },
    close: () => void stdin.end(),
  }
}
