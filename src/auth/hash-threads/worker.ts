/** The entry point of a thread that computes slow password hashes. An error ends the thread. */
import { parentPort } from 'node:worker_threads'
import { argon2id, bcrypt } from 'hash-wasm'
import { BCRYPT_PASSWORD_BYTES_MAX, deriveNatively, type HashJob } from './derive.ts'

parentPort!.on('message', async (job: HashJob) => parentPort!.postMessage(await derive(job)))

async function derive(job: HashJob): Promise<Uint8Array> {
  const { salt, hashBytes } = job
  if (job.kind === 'bcrypt') {
    const password = job.password.subarray(0, BCRYPT_PASSWORD_BYTES_MAX)
    return (await bcrypt({ password, salt, costFactor: job.log2Cost, outputType: 'binary' })).slice(0, hashBytes)
  }
  if (job.kind !== 'argon2id') return deriveNatively(job)!
  return argon2id({
    password: job.password,
    salt,
    memorySize: job.memoryKiB,
    iterations: job.passes,
    parallelism: job.parallel,
    hashLength: hashBytes,
    outputType: 'binary',
  })
}
