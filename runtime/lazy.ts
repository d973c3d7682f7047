/** A value that is created on first use and then cached. If creation fails, the next `load` retries it. */
export class Lazy<T> {
  readonly #create: () => Promise<T>
  #loading: Promise<T> | undefined

  constructor(create: () => Promise<T>) {
    this.#create = create
  }

  /** The promise of the value, without starting its creation. Undefined before the first `load`, and after a failure. */
  get loading(): Promise<T> | undefined {
    return this.#loading
  }

  load(): Promise<T> {
    this.#loading ??= this.#create().catch((error: unknown) => {
      this.#loading = undefined
      throw error
    })
    return this.#loading
  }
}
