/** A transaction manager that commits in several databases together, through Pactum's gateway. */
@NullMarked
package pactum.spring;

import org.jspecify.annotations.NullMarked;
