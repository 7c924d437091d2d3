/** Sign-in with OpenID Connect. Any node can serve each step, because this tab keeps the state of the flow. */

import { Store } from '../store.ts'
import { type ApiError, errorOf, forgetToken, rejection, setToken, token, unreachable } from './client.ts'

const FLOW_KEY = 'flockmq.sign-in'
/** Set after a sign-out or a refusal, so that the provider does not silently sign the same person in again. */
const ASK_AGAIN_KEY = 'flockmq.ask-again'
const SESSION_PREFIX = 'fmq_session_'
const TIMEOUT_MS = 30_000

/** Why the latest sign-in through the provider has failed, or null. */
export const signInFailure = new Store<string | null>(null)

export function isSession(value: string | null): boolean {
  return value?.startsWith(SESSION_PREFIX) === true
}

/** Returns the host name of the node's OpenID provider, or null if it has none. */
export async function loadProvider(signal: AbortSignal): Promise<string | null> {
  return (await request<{ provider: string | null }>('sign-in.json', { signal })).provider
}

/** Leaves the console for the provider's page. */
export async function startSignIn(): Promise<void> {
  const asksAgain = localStorage.getItem(ASK_AGAIN_KEY) !== null
  const { url, verifier } = await post<{ url: string; verifier: string }>('sign-in/start', { asksAgain })
  sessionStorage.setItem(FLOW_KEY, JSON.stringify({ verifier, view: location.hash }))
  setToken(null)
  location.assign(url)
}

/** If the provider has just sent the browser back, starts a session and returns to the view that was open before. */
export async function finishSignIn(): Promise<void> {
  const query = location.search
  if (!new URLSearchParams(query).has('state')) return
  const flow = JSON.parse(sessionStorage.getItem(FLOW_KEY) ?? 'null') as { verifier: string; view: string } | null
  sessionStorage.removeItem(FLOW_KEY)
  history.replaceState(null, '', location.pathname + (flow?.view ?? ''))
  dispatchEvent(new HashChangeEvent('hashchange'))
  if (flow === null) {
    if (token.value === null) signInFailure.set('This sign-in was started in another tab, or has already ended.')
    return
  }
  try {
    setToken((await post<{ token: string }>('sign-in', { verifier: flow.verifier, query })).token)
    localStorage.removeItem(ASK_AGAIN_KEY)
  } catch (error) {
    if ((error as ApiError).status === 403) localStorage.setItem(ASK_AGAIN_KEY, '')
    signInFailure.set((error as ApiError).message)
    rejection.set(error as ApiError)
  }
}

/**
 * Signs out and reloads the page, so that none of the signed-out user's data stays in the browser's memory. The tab
 * forgets its session even if the cluster cannot delete it now.
 */
export async function signOut(): Promise<void> {
  const current = token.value
  forgetToken()
  if (isSession(current)) {
    localStorage.setItem(ASK_AGAIN_KEY, '')
    const headers = { authorization: `Bearer ${current}` }
    await request('sign-out', { method: 'POST', headers, keepalive: true, signal: AbortSignal.timeout(3000) }).catch(
      () => {},
    )
  }
  location.reload()
}

function post<Result>(path: string, fields: object): Promise<Result> {
  const body = JSON.stringify({ redirectUri: location.origin + location.pathname, ...fields })
  return request(path, { method: 'POST', headers: { 'content-type': 'application/json' }, body })
}

async function request<Result>(path: string, init: RequestInit): Promise<Result> {
  const response = await fetch(path, { signal: AbortSignal.timeout(TIMEOUT_MS), ...init }).catch(() => {
    throw unreachable()
  })
  if (!response.ok) throw await errorOf(response)
  return await response.json()
}
