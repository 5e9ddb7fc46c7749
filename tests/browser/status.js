// Changes the status that a page receives from GET /api/clusters.
//
// A page keeps one route for this. If Playwright removes a page's last route during a request, it loses the next route.

/** @typedef {import('playwright-core').Page} Page */

/**
 * A function that changes the parsed response in place.
 * @typedef {(json: Awaited<ReturnType<import('playwright-core').APIResponse['json']>>) => unknown} Edit
 */

/** @type {WeakMap<Page, Edit | undefined>} */
const edits = new WeakMap();

/**
 * Applies `edit` to each status from now on, instead of any earlier edit.
 * @param {Page} page
 * @param {Edit} edit
 * @returns {Promise<void>}
 */
export async function editStatus(page, edit) {
  const hasRoute = edits.has(page);
  edits.set(page, edit);
  if (hasRoute) return;

  await page.route('**/api/clusters', async (route) => {
    if (!edits.get(page)) return route.continue();
    const json = await (await route.fetch()).json();
    await edits.get(page)?.(json);
    await route.fulfill({ json });
  });
}

/**
 * Gives the page the worker's own status again.
 * @param {Page} page
 * @returns {void}
 */
export function restoreStatus(page) {
  if (edits.has(page)) edits.set(page, undefined);
}
