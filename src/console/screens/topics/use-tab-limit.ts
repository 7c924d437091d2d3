/**
 * Limits the topic pages that keep an event stream open. A browser opens at most six HTTP/1.1 connections to a node for
 * all of its tabs, so six streams would block every other request.
 */
import { useEffect, useState } from 'preact/hooks'

const TABS_MAX = 3
const TAB_ID = Math.random()

/** Returns false while this tab is hidden, and is not among the topic pages that were opened or shown last. */
export function useTabLimit(): boolean {
  const [isWithin, setWithin] = useState(true)
  useEffect(() => {
    const channel = new BroadcastChannel('flockmq.topic-tabs')
    const laterTabs = new Set<number>()
    const update = () => setWithin(!document.hidden || laterTabs.size < TABS_MAX)
    const onVisibilityChange = () => {
      if (!document.hidden) {
        laterTabs.clear()
        channel.postMessage(TAB_ID)
      }
      update()
    }
    channel.onmessage = ({ data }) => {
      laterTabs.add(data)
      update()
    }
    channel.postMessage(TAB_ID)
    document.addEventListener('visibilitychange', onVisibilityChange)
    return () => {
      channel.close()
      document.removeEventListener('visibilitychange', onVisibilityChange)
    }
  }, [])
  return isWithin
}
