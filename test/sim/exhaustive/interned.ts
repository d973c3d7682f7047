/** Assigns a number to each value. Values with the same text share a number. */
export class Interned<Value> {
  readonly #numbers = new Map<string, number>()
  readonly #values: Value[] = []

  get count(): number {
    return this.#values.length
  }

  /** Calls `make` only if the text is new. */
  add(text: string, make: () => Value): number {
    const known = this.#numbers.get(text)
    if (known !== undefined) return known
    this.#numbers.set(text, this.#values.length)
    return this.#values.push(make()) - 1
  }

  get(number: number): Value {
    return this.#values[number] as Value
  }
}
