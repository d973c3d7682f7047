/** `tidemark serve --cores` in a child process (Linux only). SIGKILL, SIGSTOP and SIGCONT reach all its nodes, as when a machine fails. */
import { readFileSync } from 'node:fs'
import { systemCodeOf } from '../../runtime/runtime.ts'
import { NodeProcess } from './node-process.ts'

export function childrenOf(pid: number): number[] {
  return readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').split(' ').filter(Boolean).map(Number)
}

export class MachineProcess extends NodeProcess {
  /** The process ids of the nodes, in the order in which they were started. */
  get nodePids(): number[] {
    return this.isRunning ? childrenOf(this.pid) : []
  }

  signalNode(pid: number, signal: NodeJS.Signals): void {
    try {
      process.kill(pid, signal)
    } catch (error) {
      if (systemCodeOf(error) !== 'ESRCH') throw error
    }
  }

  override signal(signal: NodeJS.Signals): void {
    this.#signalNodes(signal)
    super.signal(signal)
  }

  override stop(signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    this.#signalNodes(signal)
    return super.stop(signal)
  }

  #signalNodes(signal: NodeJS.Signals): void {
    // The supervisor must not react to the failure.
    if (signal === 'SIGKILL' || signal === 'SIGSTOP') super.signal('SIGSTOP')
    else if (signal !== 'SIGCONT') return
    for (const pid of this.nodePids) this.signalNode(pid, signal)
  }
}
