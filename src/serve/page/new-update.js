// Decides which ID the next attempt to start an update carries.

/** @import { Update } from './types.js' */
import { newId, Refused, read } from './api.js';

/**
 * Finds out what a failed request has done. Its ID is kept, so that no second update can start, unless the worker has
 * rejected that update for good.
 * @param {string} id
 * @param {unknown} error
 * @returns {Promise<{ id: string, stored?: Update }>} `stored` is the update that has the old ID.
 */
export async function idAfterFailure(id, error) {
  if (!(error instanceof Refused && error.status === 409)) return { id };
  try {
    /** @type {Update} */
    const stored = await read(`api/updates/${id}`);
    return { id: stored.verdict === 'rejected' ? newId() : id, stored };
  } catch {
    // The request was refused before it was stored, or that is unknown. The caller shows `error`.
    return { id };
  }
}
