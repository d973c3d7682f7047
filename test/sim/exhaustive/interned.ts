/** Assigns a number to each distinct value. The caller identifies a value by a text key, and values with the same key share a number. */
export class Interned<Value> {
  readonly #numbers = new Map<string, number>()
  readonly #values: Value[] = []

  get count(): number {
    return this.#values.length
  }

  /** Returns the number of the value with the key `text`. Calls `make` to create the value only if the key is new. */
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
