/** Commands of the system that a test can do without. */
import { execFileSync } from 'node:child_process'

/** Whether it could. */
export function canRun(command: string, ...args: string[]): boolean {
  try {
    execFileSync(command, args, { stdio: 'ignore' })
    return true
  } catch {
    return false
  }
}
