package driver;

import jakarta.persistence.Cacheable;
import jakarta.persistence.Entity;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.Id;
import jakarta.persistence.SequenceGenerator;
import jakarta.persistence.Table;
import org.hibernate.annotations.Filter;
import org.hibernate.annotations.FilterDef;
import org.hibernate.annotations.ParamDef;

/** A row of the table `notes`. Its id comes from a sequence, so that Hibernate delays the INSERT until the flush. */
@Entity
@Cacheable
@FilterDef(name = "tenant", parameters = @ParamDef(name = "number", type = Integer.class))
@Filter(name = "tenant", condition = "n = :number")
@Table(name = "notes")
public class Note {
    @Id
    @GeneratedValue(generator = "ids")
    @SequenceGenerator(name = "ids", sequenceName = "notes_id_seq", allocationSize = 1)
    Integer id;

    Integer n;

    public Integer getN() {
        return n;
    }
}
