/** Derives salted SCRAM passwords on the client, so that the plaintext is not sent to the cluster. */
import type { SaltedPassword } from '../../protocol/gen/tidemark/v1/access.ts'
import { ITERATIONS_MIN, SALT_BYTES, saltPassword, SCRAM_MECHANISMS } from '../../protocol/scram.ts'
import type { Random } from '../../runtime/runtime.ts'

/**
 * Salts the password for every SCRAM mechanism. Uses the same iteration count that nodes report for unknown users, because a different
 * count would reveal that the user exists.
 */
export function saltForAll(user: string, password: string, random: Random): Promise<SaltedPassword[]> {
  return Promise.all(
    SCRAM_MECHANISMS.map(async (mechanism) => {
      const salt = Buffer.from(random.bytes(SALT_BYTES))
      const saltedPassword = await saltPassword(mechanism, password, salt, ITERATIONS_MIN)
      return { user, mechanism, iterations: ITERATIONS_MIN, salt, saltedPassword }
    }),
  )
}
