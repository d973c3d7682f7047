/** A plain HTTP client of the schema registry. */

export interface Reply {
  readonly status: number
  readonly body: ReturnType<typeof JSON.parse>
}

export class TestRegistry {
  readonly #url: string
  readonly #headers: Record<string, string>

  constructor(url: string, headers: Record<string, string> = {}) {
    this.#url = url
    this.#headers = { ...headers, 'content-type': 'application/vnd.schemaregistry.v1+json' }
  }

  /** `route` is a method and a path. A string body is sent unchanged. */
  async send(route: string, body?: unknown): Promise<Reply> {
    const [method = '', path] = route.split(' ')
    const text = typeof body === 'string' ? body : JSON.stringify(body)
    const response = await fetch(this.#url + path, { method, headers: this.#headers, body: text })
    return { status: response.status, body: await response.json() }
  }

  async ok(route: string, body?: unknown): Promise<Reply['body']> {
    const reply = await this.send(route, body)
    if (reply.status !== 200) throw new Error(`${route} returned ${reply.status}: ${JSON.stringify(reply.body)}`)
    return reply.body
  }

  /** The error's code and message, or `ok`. */
  async failure(route: string, body?: unknown): Promise<string> {
    const reply = await this.send(route, body)
    return reply.status === 200 ? 'ok' : `${reply.body.error_code} ${reply.body.message}`
  }

  async register(subject: string, body: object): Promise<number> {
    return (await this.ok(`POST /subjects/${subject}/versions`, body)).id
  }

  async erase(path: string): Promise<void> {
    await this.ok(`DELETE /subjects/${path}`)
    await this.ok(`DELETE /subjects/${path}?permanent=true`)
  }
}

/** The request body for an Avro record. A field that is given as a name is a required integer. */
export function avroRecord(name: string, ...fields: readonly (string | object)[]): { schema: string } {
  const expanded = fields.map((field) => (typeof field === 'string' ? { name: field, type: 'int' } : field))
  return { schema: JSON.stringify({ type: 'record', name, fields: expanded }) }
}

/** The request body for a record that contains the record `inner`, from the subject of that name. */
export function avroWrapper(name: string, inner: string, version = 1): object {
  return { ...avroRecord(name, { name: 'inner', type: inner }), references: [{ name: inner, subject: inner, version }] }
}
