/** Detects optional system commands. */
import { execFileSync } from 'node:child_process'

/** Runs the command, and returns whether it succeeded. */
export function canRun(command: string, ...args: string[]): boolean {
  try {
    execFileSync(command, args, { stdio: 'ignore' })
    return true
  } catch {
    return false
  }
}
