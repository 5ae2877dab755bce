import com.arjuna.ats.arjuna.common.CoreEnvironmentBean;
import com.arjuna.ats.arjuna.common.ObjectStoreEnvironmentBean;
import com.arjuna.ats.internal.arjuna.objectstore.hornetq.HornetqJournalEnvironmentBean;
import com.arjuna.ats.internal.arjuna.objectstore.hornetq.HornetqObjectStoreAdaptor;
import com.arjuna.ats.internal.jta.transaction.arjunacore.TransactionSynchronizationRegistryImple;
import com.arjuna.common.internal.util.propertyservice.BeanPopulator;
import io.agroal.api.AgroalDataSource;
import io.agroal.api.configuration.supplier.AgroalDataSourceConfigurationSupplier;
import io.agroal.narayana.NarayanaTransactionIntegration;
import jakarta.transaction.TransactionManager;
import java.sql.Connection;
import java.time.Duration;
import org.apache.artemis.nativo.jlibaio.LibaioContext;
import org.mariadb.jdbc.MariaDbDataSource;
import org.postgresql.xa.PGXADataSource;

/** Narayana with its journal store, and the pool of Agroal. */
final class Narayana implements Load.Manager {
    private final TransactionManager manager = com.arjuna.ats.jta.TransactionManager.transactionManager();

    public static void main(String[] arguments) {
        Load.serve(Narayana::start);
    }

    private static Narayana start() throws Exception {
        // Without libaio the journal would silently use slower writes.
        if (!LibaioContext.isLoaded()) {
            throw new IllegalStateException("libaio cannot be loaded");
        }
        BeanPopulator.getDefaultInstance(CoreEnvironmentBean.class).setNodeIdentifier("peer");
        BeanPopulator.getDefaultInstance(ObjectStoreEnvironmentBean.class)
                .setObjectStoreType(HornetqObjectStoreAdaptor.class.getName());
        var journal = BeanPopulator.getDefaultInstance(HornetqJournalEnvironmentBean.class);
        // By default a record waits up to 2 ms for others, and only two writes run at the same time.
        journal.setBufferFlushesPerSecond(20_000);
        journal.setMaxIO(500);
        // A deletion may be lost in a crash: recovery then finds that the branches have ended.
        journal.setSyncDeletes(false);
        return new Narayana();
    }

    @Override
    public Load.Pool open(String name, String url, int connections) throws Exception {
        var integration = new NarayanaTransactionIntegration(
                manager, new TransactionSynchronizationRegistryImple(), name);
        var driver = url.startsWith("jdbc:mariadb:") ? MariaDbDataSource.class : PGXADataSource.class;
        var pool = AgroalDataSource.from(new AgroalDataSourceConfigurationSupplier()
                .connectionPoolConfiguration(settings -> settings.initialSize(connections)
                        .minSize(connections)
                        .maxSize(connections)
                        .acquisitionTimeout(Duration.ofSeconds(10))
                        .transactionIntegration(integration)
                        .connectionFactoryConfiguration(factory -> factory.jdbcUrl(url)
                                .connectionProviderClass(driver))));
        var opened = new Connection[connections];
        for (int i = 0; i < connections; i++) {
            opened[i] = pool.getConnection();
        }
        for (var connection : opened) {
            connection.close();
        }
        return new Load.Pool(pool, pool::close);
    }

    @Override
    public void begin() throws Exception {
        manager.begin();
    }

    @Override
    public void commit() throws Exception {
        manager.commit();
    }

    @Override
    public void rollback() throws Exception {
        manager.rollback();
    }
}
