/** Starts and restarts one client process of a chaos run. Each start is a new incarnation ("life") with its own history file. */
import { dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { StartedProcess } from '../support/started-process.ts'
import type { ClientSettings } from './client-process.ts'
import { isFeatureProcess, isHttpProcess, isTransactionProcess } from './history.ts'
import type { Place } from './network.ts'

const DIRECTORY = dirname(fileURLToPath(import.meta.url))

export class ChaosClient extends StartedProcess {
  readonly name: string
  readonly #settings: Omit<ClientSettings, 'life'>
  readonly #place: Place
  #life = 0

  constructor(settings: Omit<ClientSettings, 'life'>, place: Place) {
    super()
    this.name = settings.name
    this.#settings = settings
    this.#place = place
  }

  start(): void {
    this.#life++
    const settings: ClientSettings = { ...this.#settings, life: this.#life }
    const { through, environment } = this.#place
    const program = join(DIRECTORY, programOf(settings))
    // The client exits when its standard input closes, so it cannot outlive this process.
    this.spawn(
      [...through, process.execPath, '--disable-warning=ExperimentalWarning', program, JSON.stringify(settings)],
      environment,
      'pipe',
    )
  }
}

function programOf({ name, library }: ClientSettings): string {
  if (isFeatureProcess(name)) return 'features/client.ts'
  if (isHttpProcess(name)) return 'http-client.ts'
  if (isTransactionProcess(name)) return 'transaction-client.ts'
  return library === undefined ? 'client.ts' : 'kafka-client.ts'
}
